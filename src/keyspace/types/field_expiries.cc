#include "keyspace/types/field_expiries.h"

#include <algorithm>

#include "keyspace/memory.h"

namespace kiwi::keyspace {

namespace {

constexpr size_t kFewExpiriesMax = 128;

}  // namespace

void FieldExpiries::Many::Insert(const Entry& entry) {
  by_position.Insert(entry);
  by_time.Insert(entry);
  sum_ms += static_cast<uint64_t>(entry.at_ms);
}

FieldExpiries::FieldExpiries(const FieldExpiries& other)
    : many_(other.many_ ? std::make_unique<Many>(*other.many_) : nullptr) {
  ResizeFew(other.few().size());
  std::ranges::copy(other.few(), few().begin());
}

void FieldExpiries::ResizeFew(size_t size) {
  few_ = ResizeArray(few_, few_ == nullptr ? 0 : few().size() + 1, size == 0 ? 0 : size + 1);
  if (size != 0) few_->position = static_cast<uint32_t>(size);
}

void FieldExpiries::Defrag(Mover& mover) {
  if (many_) {
    many_->by_position.Defrag(mover);
    many_->by_time.Defrag(mover);
  } else if (few_ != nullptr) {
    mover.Parts(1, [&](size_t) { mover.Block(few_, (few().size() + 1) * sizeof(Entry)); });
  }
}

uint64_t FieldExpiries::sum_ms() const {
  uint64_t sum = many_ ? many_->sum_ms : 0;
  for (const Entry& entry : few()) sum += static_cast<uint64_t>(entry.at_ms);
  return sum;
}

size_t FieldExpiries::memory_bytes() const {
  if (!many_) return few_ == nullptr ? 0 : AllocationSize((few().size() + 1) * sizeof(Entry));
  return AllocationSize(sizeof(Many)) + many_->by_position.memory_bytes() +
         many_->by_time.memory_bytes();
}

int64_t FieldExpiries::Get(size_t position) const {
  for (const Entry& entry : few()) {
    if (entry.position == position) return entry.at_ms;
  }
  const Entry* const entry =
      many_ ? many_->by_position.Find(static_cast<uint32_t>(position)) : nullptr;
  return entry == nullptr ? kNoExpiry : entry->at_ms;
}

bool FieldExpiries::HasExpired(size_t position, int64_t now_ms) const {
  return first_ms() <= now_ms && HasPassed(Get(position), now_ms);
}

int64_t FieldExpiries::NextAfter(int64_t now_ms) const {
  for (const Entry& entry : few()) {
    if (entry.at_ms > now_ms) return entry.at_ms;
  }
  // UINT32_MAX is above every valid position, so this finds the first time strictly after now_ms.
  const Entry* const entry = many_ ? many_->by_time.AtOrAfter({now_ms, UINT32_MAX}) : nullptr;
  return entry == nullptr ? kNoExpiry : entry->at_ms;
}

void FieldExpiries::VisitExpired(int64_t now_ms, FunctionRef<bool(const Entry&)> visit) const {
  if (many_) return many_->by_time.VisitBackFrom({now_ms, UINT32_MAX}, visit);
  for (const Entry& entry : few()) {
    if (entry.at_ms > now_ms || !visit(entry)) return;
  }
}

size_t FieldExpiries::CountExpired(int64_t now_ms, size_t count_max) const {
  size_t count = 0;
  VisitExpired(now_ms, [&](const Entry&) { return ++count < count_max; });
  return std::min(count, count_max);
}

std::vector<uint32_t> FieldExpiries::ExpiredPositions(int64_t now_ms) const {
  std::vector<uint32_t> positions;
  VisitExpired(now_ms, [&](const Entry& entry) {
    positions.push_back(entry.position);
    return true;
  });
  std::ranges::sort(positions);
  return positions;
}

void FieldExpiries::Set(size_t position, int64_t at_ms) {
  const Entry fresh{.at_ms = at_ms, .position = static_cast<uint32_t>(position)};
  const bool adds = at_ms != kNoExpiry;
  if (many_) {
    if (const auto old = many_->by_position.Take(PositionOf()(fresh))) {
      many_->by_time.Erase(TimeOf()(*old));
      many_->sum_ms -= static_cast<uint64_t>(old->at_ms);
    }
    if (adds) many_->Insert(fresh);
    if (size() > kFewExpiriesMax / 2) return;
    ResizeFew(size());
    auto next = few().begin();
    std::exchange(many_, nullptr)->by_time.ForEach([&](const Entry& entry) { *next++ = entry; });
    return;
  }

  const size_t kept =
      few().size() - std::ranges::remove(few(), PositionOf()(fresh), PositionOf()).size();
  ResizeFew(kept + (adds ? 1 : 0));
  if (!adds) return;
  const std::span<Entry> entries = few();
  const auto place = std::ranges::lower_bound(entries.first(kept), TimeOf()(fresh), {}, TimeOf());
  std::shift_right(place, entries.end(), 1);
  *place = fresh;
  if (entries.size() <= kFewExpiriesMax) return;
  many_ = std::make_unique<Many>();
  for (const Entry& entry : entries) many_->Insert(entry);
  ResizeFew(0);
}

void FieldExpiries::Save(ValueSink& out) const {
  const auto save = [&out](const Entry& entry) {
    out.AppendVarint(entry.position);
    out.AppendVarint(static_cast<uint64_t>(entry.at_ms));
  };
  out.AppendVarint(size());
  if (many_) return many_->by_position.ForEach(save);
  std::vector<Entry> entries(few().begin(), few().end());
  std::ranges::sort(entries, {}, PositionOf());
  std::ranges::for_each(entries, save);
}

bool FieldExpiries::Load(size_t fields, ValueSource& in) {
  uint64_t count = 0;
  if (!in.GetVarint(&count) || count == 0) return false;
  for (uint64_t position_min = 0; count > 0; --count) {
    uint64_t position = 0;
    uint64_t at_ms = 0;
    if (!in.GetVarint(&position) || position < position_min || position >= fields) return false;
    if (!in.GetVarint(&at_ms) || !std::in_range<int64_t>(at_ms)) return false;
    Set(position, static_cast<int64_t>(at_ms));
    position_min = position + 1;
  }
  return true;
}

}  // namespace kiwi::keyspace
