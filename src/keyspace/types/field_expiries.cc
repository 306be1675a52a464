#include "keyspace/types/field_expiries.h"

#include <algorithm>

namespace kiwi::keyspace {

namespace {

constexpr size_t kFewExpiriesMax = 16;

}  // namespace

void FieldExpiries::Many::Insert(const Entry& entry) {
  by_position.Insert(entry);
  by_time.Insert(entry);
  sum_ms += static_cast<uint64_t>(entry.at_ms);
}

FieldExpiries::FieldExpiries(const FieldExpiries& other)
    : few_(other.few_), many_(other.many_ ? std::make_unique<Many>(*other.many_) : nullptr) {}

uint64_t FieldExpiries::sum_ms() const {
  uint64_t sum = many_ ? many_->sum_ms : 0;
  for (const Entry& entry : few_) sum += static_cast<uint64_t>(entry.at_ms);
  return sum;
}

size_t FieldExpiries::memory_bytes() const {
  const size_t own = AllocationSize(sizeof(FieldExpiries)) + few_.capacity() * sizeof(Entry);
  if (!many_) return own;
  return own + AllocationSize(sizeof(Many)) + many_->by_position.memory_bytes() +
         many_->by_time.memory_bytes();
}

int64_t FieldExpiries::Get(size_t position) const {
  for (const Entry& entry : few_) {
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
  for (const Entry& entry : few_) {
    if (entry.at_ms > now_ms) return entry.at_ms;
  }
  // No field lies at that position.
  const Entry* const entry = many_ ? many_->by_time.AtOrAfter({now_ms, UINT32_MAX}) : nullptr;
  return entry == nullptr ? kNoExpiry : entry->at_ms;
}

void FieldExpiries::VisitExpired(int64_t now_ms, FunctionRef<bool(const Entry&)> visit) const {
  if (many_) return many_->by_time.VisitBackFrom({now_ms, UINT32_MAX}, visit);
  for (const Entry& entry : few_) {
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
  std::erase_if(few_, [position](const Entry& entry) { return entry.position == position; });
  if (const auto old = many_ ? many_->by_position.Take(fresh.position) : std::nullopt) {
    many_->by_time.Erase(TimeOf()(*old));
    many_->sum_ms -= static_cast<uint64_t>(old->at_ms);
    if (size() <= kFewExpiriesMax / 2)
      std::exchange(many_, nullptr)->by_time.ForEach([this](const Entry& entry) {
        few_.push_back(entry);
      });
  }
  if (at_ms == kNoExpiry) return;
  if (few_.size() == kFewExpiriesMax) {
    many_ = std::make_unique<Many>();
    for (const Entry& entry : few_) many_->Insert(entry);
    few_ = std::vector<Entry>();
  }
  if (many_) return many_->Insert(fresh);
  few_.reserve(few_.size() + 1);
  few_.insert(std::ranges::lower_bound(few_, TimeOf()(fresh), {}, TimeOf()), fresh);
}

void FieldExpiries::Save(ValueSink& out) const {
  const auto save = [&out](const Entry& entry) {
    out.AppendVarint(entry.position);
    out.AppendVarint(static_cast<uint64_t>(entry.at_ms));
  };
  out.AppendVarint(size());
  if (many_) return many_->by_position.ForEach(save);
  std::vector<Entry> entries = few_;
  std::ranges::sort(entries, {}, &Entry::position);
  std::ranges::for_each(entries, save);
}

std::unique_ptr<FieldExpiries> FieldExpiries::Load(size_t fields, ValueSource& in) {
  uint64_t count = 0;
  if (!in.GetVarint(&count) || count == 0) return nullptr;
  auto expiries = std::make_unique<FieldExpiries>();
  for (uint64_t position_min = 0; count > 0; --count) {
    uint64_t position = 0;
    uint64_t at_ms = 0;
    if (!in.GetVarint(&position) || position < position_min || position >= fields) return nullptr;
    if (!in.GetVarint(&at_ms) || !std::in_range<int64_t>(at_ms)) return nullptr;
    expiries->Set(position, static_cast<int64_t>(at_ms));
    position_min = position + 1;
  }
  return expiries;
}

}  // namespace kiwi::keyspace
