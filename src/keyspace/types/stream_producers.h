// Remembers the recent messages of each producer of a stream, so that XADD IDMP can recognise a
// duplicate. A record maps a message's idempotent id to the id of the stream entry that it created.
//
// Records are limited in number per producer, and in age. The age is computed from the timestamp in
// the entry's id. Find ignores an expired record, and later writes to the stream remove it. Copying
// a StreamProducers is cheap, because its parts are copied on write.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/function_ref.h"
#include "keyspace/types/cow.h"
#include "keyspace/types/sorted_chunks.h"
#include "keyspace/types/stream_id.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

class StreamProducers {
 public:
  static constexpr size_t kNameBytesMax = 1024;  // Bounds the cost of comparing names.

  // The defaults and the ranges are those of Redis.
  struct Limits {
    static constexpr uint64_t kDurationMax = 86'400;
    static constexpr uint64_t kRecordsMax = 10'000;

    uint64_t duration_s = 100;
    uint64_t records = 100;  // Maximum number of records per producer.

    bool Valid() const {
      return duration_s > 0 && duration_s <= kDurationMax && records > 0 && records <= kRecordsMax;
    }
    bool operator==(const Limits&) const = default;
  };

  struct IdmpRecord {
    Cow<std::string> name;
    StreamId id;
  };
  struct ByName {
    std::string_view operator()(const IdmpRecord& record) const { return *record.name; }
  };
  struct ByAge {
    std::pair<StreamId, std::string_view> operator()(const IdmpRecord& record) const {
      return {record.id, *record.name};
    }
  };
  struct Producer {
    Cow<std::string> name;
    SortedChunks<IdmpRecord, ByName> by_name;
    SortedChunks<IdmpRecord, ByAge> by_age;
  };

  Limits limits;            // Must be valid. Call Clear when they change.
  uint64_t added = 0;       // Total number of records ever added.
  uint64_t duplicates = 0;  // Total number of duplicates ever detected.

  // Returns true if there are records, non-zero counters or non-default limits.
  bool in_use() const { return records_ > 0 || added > 0 || duplicates > 0 || limits != Limits(); }
  size_t producer_count() const { return producers_.size(); }
  size_t record_count() const { return records_; }
  size_t memory_bytes() const;

  // Returns the id of the entry that the producer's message created, or nullopt if its record is
  // missing or has expired.
  std::optional<StreamId> Find(std::string_view producer, std::string_view message,
                               int64_t unix_ms) const;
  // Adds or replaces a record. If the producer then has too many records, drops its oldest one.
  void Add(std::string_view producer, std::string_view message, StreamId id);
  // Removes up to `count` expired records, the oldest first.
  void RemoveExpired(int64_t unix_ms, size_t count);
  // Removes all records, and keeps the limits and the counters.
  void Clear();
  // Visits the producers in the order of their names.
  void ForEach(FunctionRef<void(const Producer&)> visit) const;

  void Save(ValueSink& out) const;
  // Returns false if the input is malformed.
  bool Load(ValueSource& in);

 private:
  struct ProducerName {
    std::string_view operator()(const Cow<Producer>& producer) const { return *producer->name; }
  };

  bool HasExpired(StreamId id, int64_t unix_ms) const;
  void Change(std::string_view name, FunctionRef<void(Producer&)> change);
  void Remove(Producer& producer, const IdmpRecord& record);

  SortedChunks<Cow<Producer>, ProducerName> producers_;  // Each has at least one record.
  SortedChunks<IdmpRecord, ByAge>
      oldest_;  // Each producer's name, with the id of its oldest record.
  size_t records_ = 0;
  size_t bytes_ = 0;  // Memory of the producers and their records.
};

}  // namespace kiwi::keyspace
