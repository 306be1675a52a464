#include "keyspace/types/stream_group.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <queue>
#include <unordered_map>
#include <utility>
#include <vector>

#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

// Returns the memory of a name's characters, unless they fit into the std::string itself.
size_t BytesOfCharacters(std::string_view name) {
  return name.size() < sizeof(std::string) / 2 ? 0 : AllocationSize(name.size() + 1);
}

size_t BytesOfConsumer(const StreamConsumer& consumer) {
  return AllocationSize(Cow<StreamConsumer>::kNodeBytes) +
         AllocationSize(Cow<std::string>::kNodeBytes) + BytesOfCharacters(*consumer.name) +
         consumer.pending.memory_bytes();
}

}  // namespace

const StreamConsumer* StreamGroup::FindConsumer(std::string_view consumer) const {
  const NamedNumber* const named = numbers_.Find(consumer);
  return named == nullptr ? nullptr : &**consumers_.Find(named->number);
}

const StreamConsumer& StreamGroup::OwnerOf(const PendingEntry& entry) const {
  return **consumers_.Find(entry.consumer);
}

void StreamGroup::ForEachConsumer(FunctionRef<void(const StreamConsumer&)> visit) const {
  numbers_.ForEach([&](const NamedNumber& named) { visit(**consumers_.Find(named.number)); });
}

StreamConsumer& StreamGroup::SeeConsumer(std::string_view consumer, int64_t now_ms) {
  const NamedNumber* named = numbers_.Find(consumer);
  if (named == nullptr) {
    const uint64_t number = consumers_.empty() ? 0 : consumers_.back()->number + 1;
    named = &numbers_.Insert({Cow(std::string(consumer)), number});
    StreamConsumer added{.name = named->name, .number = number, .pending = {}};
    consumer_bytes_ += BytesOfConsumer(added);
    consumers_.Insert(Cow(std::move(added)));
  }
  StreamConsumer& seen = consumers_.Change(named->number)->Own();
  seen.seen_ms = now_ms;
  return seen;
}

size_t StreamGroup::RemoveConsumer(std::string_view consumer) {
  const uint64_t number = numbers_.Find(consumer)->number;
  const Cow<StreamConsumer> removed = *consumers_.Find(number);
  // Erasing a chunk shifts all later chunks, so rebuild the list if much of it is removed.
  constexpr size_t kRebuildDivisor = 16;
  if (removed->pending.size() > pending_.size() / kRebuildDivisor) {
    pending_.EraseIf([&](const PendingEntry& entry) { return entry.consumer == number; });
    FindRunStarts();
  } else {
    removed->pending.ForEach([&](const StreamId& id) {
      UpdateRunStarts(id, pending_.Find(id)->delivered_ms, std::nullopt);
      pending_.Erase(id);
    });
  }
  consumer_bytes_ -= BytesOfConsumer(*removed);
  consumers_.Erase(number);
  numbers_.Erase(consumer);
  return removed->pending.size();
}

PendingEntry& StreamGroup::Assign(StreamId id, StreamConsumer& consumer, int64_t delivered_ms) {
  PendingEntry* entry = pending_.Change(id);
  if (entry == nullptr) {
    UpdateRunStarts(id, std::nullopt, delivered_ms);
    AddOwned(consumer, id);
    return pending_.Insert({.id = id, .delivered_ms = delivered_ms, .consumer = consumer.number});
  }
  UpdateRunStarts(id, DeliveryOf(*entry).ms, delivered_ms);
  if (entry->consumer != consumer.number) {
    Disown(*entry);
    AddOwned(consumer, id);
    entry->consumer = consumer.number;
  }
  entry->delivered_ms = delivered_ms;
  return *entry;
}

bool StreamGroup::RemovePending(StreamId id) {
  const std::optional<PendingEntry> entry = pending_.Take(id);
  if (!entry) return false;
  UpdateRunStarts(id, DeliveryOf(*entry).ms, std::nullopt);
  Disown(*entry);
  return true;
}

PendingEntry& StreamGroup::Release(StreamId id) {
  PendingEntry* entry = pending_.Change(id);
  if (entry == nullptr) {
    UpdateRunStarts(id, std::nullopt, kReleasedMs);
    entry = &pending_.Insert({.id = id});
  } else {
    UpdateRunStarts(id, DeliveryOf(*entry).ms, kReleasedMs);
    Disown(*entry);
  }
  entry->consumer = PendingEntry::kNoConsumer;
  entry->delivered_ms = released_.empty() ? 0 : released_.back().turn + 1;
  released_.Insert({entry->delivered_ms, id});
  return *entry;
}

void StreamGroup::AddOwned(StreamConsumer& consumer, StreamId id) {
  consumer_bytes_ -= consumer.pending.memory_bytes();
  consumer.pending.Insert(id);
  consumer_bytes_ += consumer.pending.memory_bytes();
}

void StreamGroup::Disown(const PendingEntry& entry) {
  if (entry.released()) {
    released_.Erase(entry.delivered_ms);
  } else {
    StreamConsumer& owner = consumers_.Change(entry.consumer)->Own();
    consumer_bytes_ -= owner.pending.memory_bytes();
    owner.pending.Erase(entry.id);
    consumer_bytes_ += owner.pending.memory_bytes();
  }
}

void StreamGroup::ConvertTimes(FunctionRef<int64_t(int64_t)> convert) {
  pending_.ChangeEach([&](PendingEntry& entry) {
    if (!entry.released()) entry.delivered_ms = convert(entry.delivered_ms);
  });
  consumers_.ChangeEach([&](Cow<StreamConsumer>& consumer) {
    StreamConsumer& own = consumer.Own();
    own.seen_ms = convert(own.seen_ms);
    if (own.active_ms != StreamConsumer::kNever) own.active_ms = convert(own.active_ms);
  });
  FindRunStarts();
}

void StreamGroup::Defrag(Mover& mover) {
  pending_.Defrag(mover);
  released_.Defrag(mover);
  run_starts_.Defrag(mover);
  numbers_.Defrag(mover);
  consumers_.Defrag(mover, [&](Cow<StreamConsumer>& consumer) { consumer.Defrag(mover); });
  if (consumers_.size() > Mover::kNestedMax) return;
  consumers_.ForEachUnshared([&](Cow<StreamConsumer>& consumer) {
    if (StreamConsumer* const own = consumer.Unshared()) own->pending.Defrag(mover);
  });
}

size_t StreamGroup::memory_bytes() const {
  return AllocationSize(Cow<StreamGroup>::kNodeBytes) + BytesOfCharacters(name) +
         pending_.memory_bytes() + released_.memory_bytes() + run_starts_.memory_bytes() +
         consumers_.memory_bytes() + numbers_.memory_bytes() + consumer_bytes_;
}

// --- the order of delivery ---

void StreamGroup::UpdateRunStarts(StreamId id, std::optional<int64_t> old_ms,
                                  std::optional<int64_t> new_ms) {
  // Plain reads and acknowledgements need no search: they append to the last run, or remove an
  // entry from the only one.
  if (!new_ms && run_starts_.empty()) return;
  if (!old_ms && new_ms && !pending_.empty() && pending_.back().id < id &&
      DeliveryOf(pending_.back()).ms <= *new_ms) {
    return;
  }
  StreamId near = id;
  const PendingEntry* const previous = near.Decrement() ? pending_.AtOrBefore(near) : nullptr;
  const int64_t previous_ms = previous == nullptr ? INT64_MIN : DeliveryOf(*previous).ms;
  if (old_ms && *old_ms < previous_ms) run_starts_.Erase({*old_ms, id});
  if (new_ms && *new_ms < previous_ms) run_starts_.Insert({*new_ms, id});

  near = id;
  const PendingEntry* const following = near.Increment() ? pending_.AtOrAfter(near) : nullptr;
  if (following == nullptr) return;
  const Delivery next = DeliveryOf(*following);
  const bool was_start = next.ms < old_ms.value_or(previous_ms);
  const bool is_start = next.ms < new_ms.value_or(previous_ms);
  if (was_start && !is_start) run_starts_.Erase(next);
  if (is_start && !was_start) run_starts_.Insert(next);
}

void StreamGroup::FindRunStarts() {
  std::vector<Delivery> starts;
  int64_t previous_ms = INT64_MIN;
  pending_.ForEach([&](const PendingEntry& entry) {
    const Delivery delivery = DeliveryOf(entry);
    if (delivery.ms < previous_ms) starts.push_back(delivery);
    previous_ms = delivery.ms;
  });
  std::ranges::sort(starts);
  run_starts_ = {};
  for (const Delivery& start : starts) run_starts_.Insert(start);
}

void StreamGroup::VisitByDelivery(StreamId from,
                                  FunctionRef<bool(const PendingEntry&)> visit) const {
  const PendingEntry* const first = pending_.AtOrAfter(from);
  if (first == nullptr) return;
  // Holds the next entry of each run that the merge has reached.
  std::priority_queue<Delivery, std::vector<Delivery>, std::greater<>> runs;
  runs.push(DeliveryOf(*first));
  bool more = true;
  const auto visit_before = [&](const Delivery& end) {
    while (more && !runs.empty() && runs.top() < end) {
      const Delivery earliest = runs.top();
      runs.pop();
      pending_.VisitFrom(earliest.id, [&](const PendingEntry& entry) {
        if (entry.id == earliest.id) {
          more = visit(entry);
          return entry.id >= from;
        }
        if (DeliveryOf(entry) > earliest) runs.push(DeliveryOf(entry));
        return false;
      });
    }
  };
  run_starts_.VisitFrom({INT64_MIN, StreamId()}, [&](const Delivery& start) {
    visit_before(start);
    if (start.id != first->id) runs.push(start);
    return more;
  });
  visit_before({kReleasedMs, StreamId()});
}

// --- saving ---

void StreamGroup::Save(ValueSink& out) const {
  out.AppendString(name);
  last_id.Save(out);
  out.AppendVarint(static_cast<uint64_t>(entries_read));
  // In the saved format, a pending entry refers to its consumer by index.
  std::unordered_map<uint64_t, uint64_t> index_by_number;
  out.AppendVarint(consumers_.size());
  ForEachConsumer([&](const StreamConsumer& consumer) {
    index_by_number.emplace(consumer.number, index_by_number.size());
    out.AppendString(*consumer.name);
    out.AppendVarint(static_cast<uint64_t>(consumer.seen_ms));
    out.AppendVarint(static_cast<uint64_t>(consumer.active_ms));
  });
  out.AppendVarint(pending_.size());
  pending_.ForEach([&](const PendingEntry& entry) {
    entry.id.Save(out);
    out.AppendVarint(static_cast<uint64_t>(entry.delivered_ms));
    out.AppendVarint(entry.deliveries);
    out.AppendVarint(entry.released() ? consumers_.size() : index_by_number.at(entry.consumer));
  });
}

bool StreamGroup::Load(ValueSource& in) {
  std::string_view bytes;
  uint64_t number = 0;
  uint64_t count = 0;
  if (!in.GetString(&bytes)) return false;
  name = bytes;
  if (!last_id.Load(in) || !in.GetVarint(&number)) return false;
  entries_read = static_cast<int64_t>(number);
  if (!in.GetVarint(&count)) return false;
  // Consumers are numbered from 0, so each one's number equals its index in the saved format.
  for (; count > 0; --count) {
    if (!in.GetString(&bytes) || (!numbers_.empty() && bytes <= *numbers_.back().name))
      return false;
    StreamConsumer& consumer = SeeConsumer(bytes, 0);
    uint64_t active = 0;
    if (!in.GetVarint(&number) || !in.GetVarint(&active)) return false;
    consumer.seen_ms = static_cast<int64_t>(number);
    consumer.active_ms = static_cast<int64_t>(active);
  }
  if (!in.GetVarint(&count)) return false;
  for (; count > 0; --count) {
    StreamId id;
    uint64_t delivered = 0;
    uint64_t deliveries = 0;
    if (!id.Load(in) || !in.GetVarint(&delivered) || !in.GetVarint(&deliveries)) return false;
    if (!in.GetVarint(&number) || number > consumers_.size()) return false;
    if (!pending_.empty() && id <= pending_.back().id) return false;
    if (number == consumers_.size()) {
      const auto turn = static_cast<int64_t>(delivered);
      if (released_.Find(turn) != nullptr) return false;
      released_.Insert({turn, id});
      pending_.Insert({id, turn, deliveries, PendingEntry::kNoConsumer});
      continue;
    }
    StreamConsumer& owner = consumers_.Change(number)->Own();
    Assign(id, owner, static_cast<int64_t>(delivered)).deliveries = deliveries;
  }
  return true;
}

}  // namespace kiwi::keyspace
