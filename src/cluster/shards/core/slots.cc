#include "cluster/shards/core/slots.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace kiwi::shards {
namespace {

constexpr SlotMap::Run kUnassigned = {.range = {0, kSlotCount - 1}};

SlotRange RangeOf(int first, int last) {
  return {static_cast<uint16_t>(first), static_cast<uint16_t>(last)};
}

}  // namespace

size_t SlotSet::size() const {
  size_t count = 0;
  for (const SlotRange& range : ranges_) count += range.last - range.first + 1U;
  return count;
}

bool SlotSet::Contains(uint16_t slot) const {
  const auto range = std::ranges::lower_bound(ranges_, slot, {}, &SlotRange::last);
  return range != ranges_.end() && range->first <= slot;
}

void SlotSet::ForEach(FunctionRef<void(uint16_t)> visit) const {
  for (const SlotRange& range : ranges_) {
    for (uint16_t slot = range.first; slot <= range.last; ++slot) visit(slot);
  }
}

std::string SlotSet::ToString() const {
  std::string text;
  for (const SlotRange& range : ranges_) {
    if (!text.empty()) text += ' ';
    text += std::to_string(range.first) + "-" + std::to_string(range.last);
  }
  return text;
}

void SlotSet::Append(SlotRange range) {
  KIWI_DCHECK(range.Valid() && (empty() || ranges_.back().first <= range.first),
              "ranges must be valid, and appended in ascending order");
  if (empty() || ranges_.back().last + 1 < range.first) {
    ranges_.push_back(range);
  } else {
    ranges_.back().last = std::max(ranges_.back().last, range.last);
  }
}

SlotSet SlotSet::operator|(const SlotSet& other) const {
  std::vector<SlotRange> all;
  std::ranges::merge(ranges_, other.ranges_, std::back_inserter(all), {}, &SlotRange::first,
                     &SlotRange::first);
  SlotSet both;
  for (const SlotRange& range : all) both.Append(range);
  return both;
}

SlotSet SlotSet::Complement() const {
  SlotSet others;
  int next = 0;
  for (const SlotRange& range : ranges_) {
    if (next < range.first) others.ranges_.push_back(RangeOf(next, range.first - 1));
    next = range.last + 1;
  }
  if (next < kSlotCount) others.ranges_.push_back(RangeOf(next, kSlotCount - 1));
  return others;
}

bool SlotSet::Valid() const {
  const auto touch = [](const SlotRange& a, const SlotRange& b) { return a.last + 1 >= b.first; };
  return std::ranges::adjacent_find(ranges_, touch) == ranges_.end();
}

const SlotMap::Run& SlotMap::At(uint16_t slot) const {
  if (runs_.empty()) return kUnassigned;
  return *std::ranges::lower_bound(runs_, slot, {}, [](const Run& run) { return run.range.last; });
}

SlotSet SlotMap::SlotsOf(ShardId owner) const {
  SlotSet slots;
  for (const Run& run : runs_) {
    if (run.owner == owner) slots.Append(run.range);
  }
  return slots;
}

uint64_t SlotMap::HighestEpoch() const {
  return runs_.empty() ? 0 : std::ranges::max(runs_, {}, &Run::epoch).epoch;
}

void SlotMap::Assign(const SlotSet& slots, ShardId owner, uint64_t epoch) {
  if (slots.empty()) return;
  SlotMap statement;
  int next = 0;
  for (const SlotRange& range : slots.ranges()) {
    if (next < range.first) statement.Append({RangeOf(next, range.first - 1)});
    statement.Append({range, owner, epoch});
    next = range.last + 1;
  }
  if (next < kSlotCount) statement.Append({RangeOf(next, kSlotCount - 1)});
  Merge(statement);
}

// Merges in a single pass, because a map may have a run for each slot, and the transport's thread
// must not be held up.
void SlotMap::Merge(const SlotMap& other) {
  if (other.runs_.empty() || other == *this) return;
  if (runs_.empty()) runs_.push_back(kUnassigned);
  SlotMap merged;
  auto ours = runs_.cbegin();
  auto theirs = other.runs_.cbegin();
  for (int next = 0; next < kSlotCount;) {
    const int last = std::min(ours->range.last, theirs->range.last);
    const Run& newer = theirs->epoch > ours->epoch ? *theirs : *ours;
    merged.Append({RangeOf(next, last), newer.owner, newer.epoch});
    if (ours->range.last == last) ++ours;
    if (theirs->range.last == last) ++theirs;
    next = last + 1;
  }
  *this = std::move(merged);
}

void SlotMap::Append(const Run& run) {
  KIWI_DCHECK(run.range.first == (runs_.empty() ? 0 : runs_.back().range.last + 1),
              "runs must cover the slots without gaps or overlaps");
  if (!runs_.empty() && runs_.back().owner == run.owner && runs_.back().epoch == run.epoch) {
    runs_.back().range.last = run.range.last;
  } else {
    runs_.push_back(run);
  }
}

bool SlotMap::Valid() const {
  int next = 0;
  for (const Run& run : runs_) {
    if (run.range.first != next) return false;
    next = run.range.last + 1;
  }
  return runs_.empty() || next == kSlotCount;
}

}  // namespace kiwi::shards
