// Measures the memory of each database, and compares the protected databases with their quota
// (maxmemory-protected-percent). The quota is a share of each limit that causes evictions: all
// their data count against maxmemory, and those that cannot leave memory against the tier.
//
// The figures are as old as the last call of Tick, so the quota is soft. They also differ between
// nodes, so only admission may use them, and never the applier. maxmemory-per-database is only
// reported here; maxmemory.h enforces it with current figures.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <string>

#include "base/metrics/report.h"
#include "base/mutex.h"
#include "keyspace/keyspace.h"

namespace kiwi::memory {

// Returns maxmemory-policy, or noeviction in import mode. Thread-safe.
keyspace::EvictionPolicy PolicyInForce(const keyspace::Keyspace& keyspace);
// Returns true if the policy applies to the database, and finds candidates in it. Thread-safe.
bool HasEvictableKeys(const keyspace::Keyspace& keyspace, int db);

// Thread-safe.
class DatabaseUsage {
 public:
  // `keyspace` must outlive this object.
  explicit DatabaseUsage(keyspace::Keyspace* keyspace) : keyspace_(*keyspace) {}

  // Updates the figures. Unless there is a quota or a limit, that happens only once a second.
  // `now_ms` is monotonic.
  void Tick(int64_t now_ms) KIWI_EXCLUDES(mu_);
  // Returns true if the protected databases exceed a quota that is less than its whole limit.
  bool OverQuota() const {
    const uint64_t bytes = protected_bytes_.load(std::memory_order_relaxed);
    return bytes != 0 && (ExceedsQuota(bytes) || OverTierQuota());
  }
  bool OverTierQuota() const;
  bool IsProtected(int db) const;
  // Returns the text of a condition if the protected databases are near their quota, or else "".
  std::string Describe() const KIWI_EXCLUDES(mu_);
  // Returns the text of a condition for the databases that are near their own limit and cannot
  // evict, or else "".
  std::string DescribeLimits() const;
  void AddStats(metrics::Report& out) const KIWI_EXCLUDES(mu_);

 private:
  uint64_t QuotaBytes() const;      // 0 without maxmemory.
  uint64_t TierQuotaBytes() const;  // 0 without a tier, or if the quota is 100 %.
  bool ExceedsQuota(uint64_t bytes) const;

  keyspace::Keyspace& keyspace_;
  std::atomic<uint64_t> protected_bytes_{0};
  std::atomic<uint64_t> unspillable_bytes_{0};  // A part of protected_bytes_.

  mutable Mutex mu_;
  int64_t due_ms_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<int, uint64_t> bytes_by_db_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::memory
