// Collects the keys that a read finds to have expired since the last log entry.
//
// Reads, like writes, decide whether a key has expired by AccessContext::now_ms, which is the
// replicated clock at the last log entry. But time also passes while nobody writes. A read must not
// return a key that has expired since that entry, because its time is up. It must not report the
// key as missing either, because a node with a slower clock could still return it afterwards. So
// the read records such keys here, and its caller discards the result, deletes the keys through the
// log, and runs the read again.
//
// A hash is also recorded if one of its fields has expired. The deletion then keeps the hash, but
// its log entry advances the replicated clock past the field's expiry.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

// One object per read. Not thread-safe.
class DueKeys {
 public:
  // Limits on the keys that one read records. The first key is recorded regardless of its size.
  static constexpr size_t kMaxKeys = 64;
  static constexpr size_t kMaxBytes = 64 << 10;

  struct Key {
    int db;
    std::string key;
  };

  // `running` is the replicated clock, extrapolated between entries. It must outlive this object.
  // The time is at least `floor_ms`, which other nodes may already have applied.
  explicit DueKeys(Clock* running, int64_t floor_ms = 0) : running_(running), floor_ms_(floor_ms) {}
  DueKeys(const DueKeys&) = delete;
  DueKeys& operator=(const DueKeys&) = delete;

  // Returns the current time. The clock is read only once, on first use, so a read that meets no
  // expiring key does not pay for it.
  int64_t now_ms() {
    if (now_ms_ < 0) now_ms_ = std::max(running_->WallMs(), floor_ms_);
    return now_ms_;
  }
  // Records the object's key if it has expired by now_ms(). A read must call this for every object
  // with an expiry that it visits. `entry_ms` is the time of the last log entry.
  void Met(int db, const Object& object, int64_t entry_ms) {
    const int64_t ends_at_ms = object.ends_at_ms();
    if (ends_at_ms != kNoExpiry) Met(db, object.key(), ends_at_ms, entry_ms);
  }
  void Met(int db, std::string_view key, int64_t expire_at_ms, int64_t entry_ms);

  // Returns true if an object has expired since the last entry.
  bool any() const { return overdue_ms_ >= 0; }
  // Returns how long the most overdue object has been expired, or -1 if any() is false.
  int64_t overdue_ms() const { return overdue_ms_; }
  // The recorded keys, including any that had expired before the last entry.
  const std::vector<Key>& expired() const { return expired_; }

 private:
  Clock* const running_;
  const int64_t floor_ms_;
  int64_t now_ms_ = -1;
  int64_t overdue_ms_ = -1;
  size_t bytes_ = 0;
  std::vector<Key> expired_;
};

}  // namespace kiwi::keyspace
