#include "keyspace/types/stream_group.h"

#include <optional>
#include <unordered_map>
#include <vector>

#include "keyspace/memory.h"

namespace kiwi::keyspace {
const StreamConsumer* StreamGroup::FindConsumer(std::string_view consumer) const {
  const Cow<StreamConsumer>* const found = consumers_.Find(consumer);
  return found == nullptr ? nullptr : &**found;
}

StreamConsumer& StreamGroup::SeeConsumer(std::string_view consumer, int64_t now_ms) {
  Cow<StreamConsumer>* found = consumers_.Change(consumer);
  if (found == nullptr) {
    Cow<StreamConsumer> added;
    added.Own().name = Cow(std::string(consumer));
    found = &consumers_.Insert(std::move(added));
  }
  StreamConsumer& seen = found->Own();
  seen.seen_ms = now_ms;
  return seen;
}

size_t StreamGroup::RemoveConsumer(std::string_view consumer) {
  const Cow<StreamConsumer> removed = *consumers_.Find(consumer);
  removed->pending.ForEach([&](const StreamId& id) { pending_.Erase(id); });
  consumers_.Erase(consumer);
  return removed->pending.size();
}

PendingEntry& StreamGroup::Assign(StreamId id, StreamConsumer& consumer) {
  PendingEntry* entry = pending_.Change(id);
  if (entry == nullptr) {
    consumer.pending.Insert(id);
    return pending_.Insert({.id = id, .consumer = &*consumer.name});
  }
  if (entry->consumer != &*consumer.name) {
    Disown(*entry);
    consumer.pending.Insert(id);
    entry->consumer = &*consumer.name;
  }
  return *entry;
}

bool StreamGroup::RemovePending(StreamId id) {
  const std::optional<PendingEntry> entry = pending_.Take(id);
  if (!entry) return false;
  Disown(*entry);
  return true;
}

PendingEntry& StreamGroup::Release(StreamId id) {
  PendingEntry* entry = pending_.Change(id);
  if (entry == nullptr) {
    entry = &pending_.Insert({.id = id});
  } else {
    Disown(*entry);
  }
  entry->consumer = &kNoConsumer;
  entry->delivered_ms = released_.empty() ? 0 : released_.back().turn + 1;
  released_.Insert({entry->delivered_ms, id});
  return *entry;
}

void StreamGroup::Disown(const PendingEntry& entry) {
  if (entry.released()) {
    released_.Erase(entry.delivered_ms);
  } else {
    consumers_.Change(*entry.consumer)->Own().pending.Erase(entry.id);
  }
}

size_t StreamGroup::memory_bytes() const {
  constexpr size_t kConsumerBytes = AllocationSize(Cow<StreamConsumer>::kNodeBytes) +
                                    AllocationSize(Cow<std::string>::kNodeBytes);
  return AllocationSize(Cow<StreamGroup>::kNodeBytes) + pending_.memory_bytes() +
         consumers_.memory_bytes() + consumers_.size() * kConsumerBytes +
         pending_.size() * sizeof(StreamId) + released_.memory_bytes();
}

// --- saving ---

void StreamGroup::Save(ValueSink& out) const {
  out.AppendString(name);
  last_id.Save(out);
  out.AppendVarint(static_cast<uint64_t>(entries_read));
  // In the saved format, a pending entry refers to its consumer by index. This maps names to
  // indexes.
  std::unordered_map<std::string_view, uint64_t> numbers;
  out.AppendVarint(consumers_.size());
  consumers_.ForEach([&](const Cow<StreamConsumer>& consumer) {
    numbers.emplace(*consumer->name, numbers.size());
    out.AppendString(*consumer->name);
    out.AppendVarint(static_cast<uint64_t>(consumer->seen_ms));
    out.AppendVarint(static_cast<uint64_t>(consumer->active_ms));
  });
  out.AppendVarint(pending_.size());
  pending_.ForEach([&](const PendingEntry& entry) {
    entry.id.Save(out);
    out.AppendVarint(static_cast<uint64_t>(entry.delivered_ms));
    out.AppendVarint(entry.deliveries);
    out.AppendVarint(entry.released() ? numbers.size() : numbers.at(*entry.consumer));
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
  std::vector<std::string> names;
  for (; count > 0; --count) {
    if (!in.GetString(&bytes) || (!names.empty() && bytes <= names.back())) return false;
    names.emplace_back(bytes);
    uint64_t active = 0;
    if (!in.GetVarint(&number) || !in.GetVarint(&active)) return false;
    SeeConsumer(names.back(), static_cast<int64_t>(number)).active_ms =
        static_cast<int64_t>(active);
  }
  if (!in.GetVarint(&count)) return false;
  for (; count > 0; --count) {
    StreamId id;
    uint64_t delivered = 0;
    uint64_t deliveries = 0;
    if (!id.Load(in) || !in.GetVarint(&delivered) || !in.GetVarint(&deliveries)) return false;
    if (!in.GetVarint(&number) || number > names.size()) return false;
    if (!pending_.empty() && id <= pending_.back().id) return false;
    if (number == names.size()) {
      const auto turn = static_cast<int64_t>(delivered);
      if (released_.Find(turn) != nullptr) return false;
      released_.Insert({turn, id});
      pending_.Insert({id, turn, deliveries, &kNoConsumer});
      continue;
    }
    PendingEntry& entry = Assign(id, consumers_.Change(names[number])->Own());
    entry.delivered_ms = static_cast<int64_t>(delivered);
    entry.deliveries = deliveries;
  }
  return true;
}

}  // namespace kiwi::keyspace
