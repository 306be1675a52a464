#include "keyspace/types/stream_producers.h"

#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

size_t BytesOfName(std::string_view name) {
  return AllocationSize(Cow<std::string>::kNodeBytes) + AllocationSize(name.size() + 1);
}

// Estimates a producer's memory from its record count, not from the real chunk layout. The layout
// may differ after a checkpoint is loaded, but the estimate must stay the same.
size_t BytesOfProducer(const StreamProducers::Producer& producer) {
  constexpr size_t kChunkBytes = 256;
  return AllocationSize(Cow<StreamProducers::Producer>::kNodeBytes) + BytesOfName(*producer.name) +
         kChunkBytes + 3 * sizeof(StreamProducers::IdmpRecord) * (producer.by_age.size() + 1);
}

}  // namespace

size_t StreamProducers::memory_bytes() const {
  return AllocationSize(Cow<StreamProducers>::kNodeBytes) + bytes_;
}

bool StreamProducers::HasExpired(StreamId id, int64_t unix_ms) const {
  return std::cmp_less_equal(id.ms, unix_ms - static_cast<int64_t>(limits.duration_s) * 1000);
}

std::optional<StreamId> StreamProducers::Find(std::string_view producer, std::string_view message,
                                              int64_t unix_ms) const {
  const Cow<Producer>* const found = producers_.Find(producer);
  const IdmpRecord* const record = found == nullptr ? nullptr : (*found)->by_name.Find(message);
  if (record == nullptr || HasExpired(record->id, unix_ms)) return std::nullopt;
  return record->id;
}

// Calls `change` on the named producer, creating the producer first if necessary. Removes the
// producer if it has no records afterwards.
void StreamProducers::Change(std::string_view name, FunctionRef<void(Producer&)> change) {
  Cow<Producer>* found = producers_.Change(name);
  if (found == nullptr) {
    found = &producers_.Insert(Cow(Producer{Cow(std::string(name)), {}, {}}));
  } else {
    oldest_.Erase({(*found)->by_age.front().id, name});
    bytes_ -= BytesOfProducer(**found);
  }
  Producer& producer = found->Own();
  // Hold a reference to the producer's name, because the `name` argument may point into it and the
  // producer may be erased below.
  const Cow<std::string> held = producer.name;
  change(producer);
  if (producer.by_age.empty()) {
    producers_.Erase(*held);
  } else {
    oldest_.Insert({held, producer.by_age.front().id});
    bytes_ += BytesOfProducer(producer);
  }
}

void StreamProducers::Remove(Producer& producer, const IdmpRecord& record) {
  const IdmpRecord removed = *producer.by_name.Take(*record.name);
  producer.by_age.Erase(ByAge()(removed));
  bytes_ -= BytesOfName(*removed.name);
  --records_;
}

void StreamProducers::Add(std::string_view producer, std::string_view message, StreamId id) {
  Change(producer, [&](Producer& own) {
    if (const IdmpRecord* const old = own.by_name.Find(message)) Remove(own, *old);
    if (own.by_age.size() >= limits.records) Remove(own, own.by_age.front());
    own.by_age.Insert(own.by_name.Insert({Cow(std::string(message)), id}));
    bytes_ += BytesOfName(message);
    ++records_;
  });
}

void StreamProducers::RemoveExpired(int64_t unix_ms, size_t count) {
  for (; count > 0 && !oldest_.empty() && HasExpired(oldest_.front().id, unix_ms); --count) {
    Change(*oldest_.front().name, [&](Producer& own) { Remove(own, own.by_age.front()); });
  }
}

void StreamProducers::Clear() {
  producers_ = {};
  oldest_ = {};
  records_ = bytes_ = 0;
}

void StreamProducers::ForEach(FunctionRef<void(const Producer&)> visit) const {
  producers_.ForEach([&](const Cow<Producer>& producer) { visit(*producer); });
}

void StreamProducers::Save(ValueSink& out) const {
  for (const uint64_t number : {limits.duration_s, limits.records, added, duplicates}) {
    out.AppendVarint(number);
  }
  out.AppendVarint(producers_.size());
  ForEach([&](const Producer& producer) {
    out.AppendString(*producer.name);
    out.AppendVarint(producer.by_age.size());
    producer.by_age.ForEach([&](const IdmpRecord& record) {
      out.AppendString(*record.name);
      record.id.Save(out);
    });
  });
}

bool StreamProducers::Load(ValueSource& in) {
  uint64_t producers = 0;
  for (uint64_t* const number :
       {&limits.duration_s, &limits.records, &added, &duplicates, &producers}) {
    if (!in.GetVarint(number)) return false;
  }
  if (!limits.Valid()) return false;
  for (; producers > 0; --producers) {
    std::string_view bytes;
    if (!in.GetString(&bytes)) return false;
    const std::string producer(bytes);
    uint64_t records = 0;
    if (!in.GetVarint(&records)) return false;
    for (; records > 0; --records) {
      if (!in.GetString(&bytes)) return false;
      const std::string message(bytes);
      StreamId id;
      if (!id.Load(in)) return false;
      Add(producer, message, id);
    }
  }
  return true;
}

}  // namespace kiwi::keyspace
