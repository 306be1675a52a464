// Expiry times for the fields of a hash.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/mover.h"
#include "keyspace/object.h"
#include "keyspace/types/sorted_chunks.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

// The expiry times of one hash's fields. A field is identified by its position in the HashTable.
// Times refer to the replicated clock, and a field has expired once its time is at or before
// `now_ms`. Copying this object is cheap, and a copy can be read without a lock.
class FieldExpiries {
 public:
  FieldExpiries() = default;
  FieldExpiries(const FieldExpiries& other);
  FieldExpiries& operator=(const FieldExpiries&) = delete;
  ~FieldExpiries() { ResizeFew(0); }

  size_t size() const { return many_ ? many_->by_time.size() : few().size(); }
  // These describe the first and the last field to expire, and require size() > 0. If times are
  // equal, the field with the lowest position comes first.
  size_t first_position() const { return first().position; }
  int64_t first_ms() const { return first().at_ms; }
  int64_t last_ms() const { return (many_ ? many_->by_time.back() : few().back()).at_ms; }
  // Returns the sum of all times, modulo 2^64.
  uint64_t sum_ms() const;
  size_t memory_bytes() const;  // excludes sizeof(FieldExpiries)

  // Returns kNoExpiry if the field does not expire.
  int64_t Get(size_t position) const;
  bool HasExpired(size_t position, int64_t now_ms) const;
  // Returns the earliest time after `now_ms`, or kNoExpiry.
  int64_t NextAfter(int64_t now_ms) const;
  // These count the expired fields, and list their positions in ascending order. Both take time
  // linear in the number of expired fields.
  size_t CountExpired(int64_t now_ms, size_t count_max = SIZE_MAX) const;
  std::vector<uint32_t> ExpiredPositions(int64_t now_ms) const;

  // Sets the field's expiry time, which must not be negative. kNoExpiry removes it.
  void Set(size_t position, int64_t at_ms);
  void Defrag(Mover& mover);

  void Save(ValueSink& out) const;
  // Loads the output of Save into this object, which must be empty. `fields` is the number of
  // fields in the hash. Returns false if the bytes are malformed.
  [[nodiscard]] bool Load(size_t fields, ValueSource& in);

 private:
  struct [[gnu::packed, gnu::aligned(4)]] Entry {
    int64_t at_ms;
    uint32_t position;
  };
  struct PositionOf {
    uint32_t operator()(const Entry& entry) const { return entry.position; }
  };
  struct TimeOf {
    std::pair<int64_t, uint32_t> operator()(const Entry& entry) const {
      return {int64_t{entry.at_ms}, uint32_t{entry.position}};
    }
  };

  struct Many {
    SortedChunks<Entry, PositionOf> by_position;
    SortedChunks<Entry, TimeOf> by_time;
    uint64_t sum_ms = 0;

    void Insert(const Entry& entry);
  };

  std::span<Entry> few() const {
    return few_ == nullptr ? std::span<Entry>() : std::span(few_ + 1, size_t{few_->position});
  }
  void ResizeFew(size_t size);  // New entries are undefined.
  const Entry& first() const { return many_ ? many_->by_time.front() : few().front(); }
  // Visits the expired fields until `visit` returns false.
  void VisitExpired(int64_t now_ms, FunctionRef<bool(const Entry&)> visit) const;

  // At most one of few_ and many_ is set. Up to kFewExpiriesMax entries are kept in the plain array
  // few_, because the two containers in Many would use too much memory for a small hash. few_[0] is
  // a header whose `position` holds the entry count; the entries after it are sorted by TimeOf.
  Entry* few_ = nullptr;
  std::unique_ptr<Many> many_;
};

}  // namespace kiwi::keyspace
