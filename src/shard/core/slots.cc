#include "shard/core/slots.h"

#include <algorithm>

namespace kiwi::shard {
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

SlotSet SlotSet::operator|(const SlotSet& other) const {
  std::vector<SlotRange> all;
  std::ranges::merge(ranges_, other.ranges_, std::back_inserter(all), {}, &SlotRange::first,
                     &SlotRange::first);
  SlotSet both;
  for (const SlotRange& range : all) {
    if (both.empty() || both.ranges_.back().last + 1 < range.first) {
      both.ranges_.push_back(range);
    } else {
      both.ranges_.back().last = std::max(both.ranges_.back().last, range.last);
    }
  }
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
    if (run.owner == owner) slots = slots | SlotSet(run.range);
  }
  return slots;
}

uint64_t SlotMap::HighestEpoch() const {
  return runs_.empty() ? 0 : std::ranges::max(runs_, {}, &Run::epoch).epoch;
}

void SlotMap::Assign(const SlotSet& slots, ShardId owner, uint64_t epoch) {
  for (const SlotRange& range : slots.ranges()) Assign({range, owner, epoch});
}

void SlotMap::Merge(const SlotMap& other) {
  if (other == *this) return;
  for (const Run& run : other.runs_) Assign(run);
}

void SlotMap::Assign(const Run& newer) {
  if (runs_.empty()) runs_.push_back(kUnassigned);
  std::vector<Run> runs;
  const auto append = [&runs](int first, int last, const Run& as) {
    if (first > last) return;
    if (!runs.empty() && runs.back().owner == as.owner && runs.back().epoch == as.epoch) {
      runs.back().range.last = static_cast<uint16_t>(last);
    } else {
      runs.push_back({RangeOf(first, last), as.owner, as.epoch});
    }
  };
  for (const Run& run : runs_) {
    const int first = std::max(run.range.first, newer.range.first);
    const int last = std::min(run.range.last, newer.range.last);
    if (first > last || run.epoch >= newer.epoch) {
      append(run.range.first, run.range.last, run);
      continue;
    }
    append(run.range.first, first - 1, run);
    append(first, last, newer);
    append(last + 1, run.range.last, run);
  }
  runs_ = std::move(runs);
}

bool SlotMap::Valid() const {
  int next = 0;
  for (const Run& run : runs_) {
    if (run.range.first != next) return false;
    next = run.range.last + 1;
  }
  return runs_.empty() || next == kSlotCount;
}

}  // namespace kiwi::shard
