// Collects the names of the keys that clients read for the first time in a period, so that the
// other nodes can learn which keys are in use (upkeep/access_reporter.h). Thread-safe.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "keyspace/access.h"

namespace kiwi::keyspace {

class FirstReads {
 public:
  struct Key {
    uint32_t db = 0;
    std::string name;

    static auto Fields(auto& k) { return std::tie(k.db, k.name); }
  };

  // Returns false if Add would drop a key.
  bool collects() const { return room_.load(std::memory_order_relaxed) > 0; }
  // Returns true if the previous access, `last`, belongs to an earlier period. A key's periods are
  // shifted by its `hash`, so that not all keys are due at once.
  bool BeginsPeriod(Access last, uint32_t now_s, uint64_t hash) const {
    const uint64_t period_s = std::max<uint64_t>(
        1, victim_idle_ms_.load(std::memory_order_relaxed) / 1000 / kPeriodsPerIdleTime);
    return last.IdleSeconds(now_s) > (now_s + (hash >> 32)) % period_s;
  }
  void Add(int db, std::string_view name) KIWI_EXCLUDES(mu_) {
    const auto bytes = static_cast<int64_t>(name.size()) + kBytesPerKey;
    if (bytes > kKeyBytesMax || room_.fetch_sub(bytes, std::memory_order_relaxed) <= 0) return;
    MutexLock lock(mu_);
    keys_.push_back({static_cast<uint32_t>(db), std::string(name)});
  }
  // Returns the collected keys, and collects about `bytes` more. 0 stops collecting.
  std::vector<Key> Take(int64_t bytes) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    room_.store(bytes, std::memory_order_relaxed);
    return std::exchange(keys_, {});
  }

  // Notes how long an evicted key had been idle, which determines the period. Applier only.
  void NoteVictim(uint32_t idle_s) {
    const uint64_t average_ms = victim_idle_ms_.load(std::memory_order_relaxed);
    victim_idle_ms_.store((7 * average_ms + uint64_t{idle_s} * 1000) / 8,
                          std::memory_order_relaxed);
  }

 private:
  // A key that is in use is reported this many times before it would be evicted.
  static constexpr uint64_t kPeriodsPerIdleTime = 4;
  static constexpr int64_t kBytesPerKey = 4;
  static constexpr int64_t kKeyBytesMax = 4096;

  std::atomic<int64_t> room_{0};
  std::atomic<uint64_t> victim_idle_ms_{0};  // A moving average.
  Mutex mu_;
  std::vector<Key> keys_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::keyspace
