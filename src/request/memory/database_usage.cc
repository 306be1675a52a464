#include "request/memory/database_usage.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "commands/core/memory_limit.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/tier.h"

namespace kiwi::memory {

using keyspace::KeyspaceOptions;

namespace {

// Returns the limit of each database that has one.
std::map<int, uint64_t> LimitsOfDatabases(const keyspace::Keyspace& keyspace) {
  std::map<int, uint64_t> limits;
  for (int db = 0; db <= config::kListedDatabaseMax; ++db) {
    if (const uint64_t limit = keyspace.LimitOfDatabase(db); limit != 0) limits[db] = limit;
  }
  return limits;
}

}  // namespace

keyspace::EvictionPolicy PolicyInForce(const keyspace::Keyspace& keyspace) {
  if (keyspace.import_id() != 0) return keyspace::EvictionPolicy::kNoEviction;
  return static_cast<keyspace::EvictionPolicy>(keyspace.Get(&KeyspaceOptions::maxmemory_policy));
}

bool HasEvictableKeys(const keyspace::Keyspace& keyspace, int db) {
  const keyspace::EvictionPolicy policy = PolicyInForce(keyspace);
  const keyspace::DatabaseSet evictable{keyspace.Get(&KeyspaceOptions::maxmemory_evict_databases)};
  return policy != keyspace::EvictionPolicy::kNoEviction && evictable.Contains(db) &&
         (!IsVolatile(policy) || keyspace.SizeOfDatabase(db).expiring_keys != 0);
}

void DatabaseUsage::Tick(int64_t now_ms) {
  constexpr int64_t kReportMs = 1000;
  const keyspace::DatabaseSet evictable{keyspace_.Get(&KeyspaceOptions::maxmemory_evict_databases)};
  MutexLock lock(mu_);
  const uint64_t limited = keyspace_.limited_databases();
  if (evictable.all() && limited == 0 && now_ms < due_ms_) return;
  due_ms_ = now_ms + kReportMs;
  bytes_by_db_.clear();
  for (int db = 0; db < keyspace_.databases(); ++db) {
    const uint64_t bytes = keyspace_.SizeOfDatabase(db).bytes;
    if (bytes != 0 || (limited & commands::BitOfDatabase(db)) != 0) bytes_by_db_[db] = bytes;
  }
  uint64_t total = 0;
  for (const auto& [db, bytes] : bytes_by_db_) total += IsProtected(db) ? bytes : 0;
  protected_bytes_ = total;
  if (keyspace::Tier::Get() == nullptr) return;
  const uint64_t index_bytes = IsProtected(0) ? keyspace_.index_bytes() : 0;
  unspillable_bytes_ = std::min(total, keyspace_.spiller().protected_bytes() + index_bytes);
}

bool DatabaseUsage::IsProtected(int db) const {
  const keyspace::DatabaseSet evictable{keyspace_.Get(&KeyspaceOptions::maxmemory_evict_databases)};
  return !evictable.Contains(db);
}

uint64_t DatabaseUsage::QuotaBytes() const {
  const int64_t limit = keyspace_.Get(&KeyspaceOptions::maxmemory);
  const int64_t percent = keyspace_.Get(&KeyspaceOptions::maxmemory_protected_percent);
  return static_cast<uint64_t>(limit - limit / 100 * (100 - percent));
}

uint64_t DatabaseUsage::TierQuotaBytes() const {
  keyspace::Tier* const tier = keyspace::Tier::Get();
  const int64_t percent = keyspace_.Get(&KeyspaceOptions::maxmemory_protected_percent);
  if (tier == nullptr || percent == 100) return 0;
  const uint64_t target = tier->options().spill_target_bytes();
  const uint64_t room = target - std::min(target / 2, tier->store().memory_bytes());
  return room / 100 * static_cast<uint64_t>(percent);
}

bool DatabaseUsage::OverTierQuota() const {
  const uint64_t quota = TierQuotaBytes();
  return quota != 0 && unspillable_bytes_.load(std::memory_order_relaxed) > quota;
}

// The budget enforces maxmemory itself, with current figures.
bool DatabaseUsage::ExceedsQuota(uint64_t bytes) const {
  const uint64_t quota = QuotaBytes();
  return bytes > quota && std::cmp_less(quota, keyspace_.Get(&KeyspaceOptions::maxmemory));
}

std::string DatabaseUsage::Describe() const {
  MutexLock lock(mu_);
  const auto near = [](uint64_t bytes, uint64_t quota) {
    return quota != 0 && bytes > quota / 10 * 9;
  };
  const bool of_tier = near(unspillable_bytes_, TierQuotaBytes());
  const uint64_t bytes = of_tier ? unspillable_bytes_ : protected_bytes_;
  const uint64_t quota = of_tier ? TierQuotaBytes() : QuotaBytes();
  if (!near(bytes, quota)) return {};
  const auto largest = std::ranges::max_element(
      bytes_by_db_, {}, [this](const auto& db) { return IsProtected(db.first) ? db.second : 0; });
  return fmt::format(
      "the protected databases take {} of their quota of {}{}, above which their writes are "
      "refused; "
      "the largest is database {} with {}",
      metrics::HumanBytes(bytes), metrics::HumanBytes(quota),
      of_tier ? " in storage.tier-memory" : "", largest->first,
      metrics::HumanBytes(largest->second));
}

std::string DatabaseUsage::DescribeLimits() const {
  std::vector<std::string> clauses;
  for (const auto& [db, limit] : LimitsOfDatabases(keyspace_)) {
    const uint64_t bytes = keyspace_.SizeOfDatabase(db).bytes;
    if (bytes < limit / 10 * 9 || HasEvictableKeys(keyspace_, db)) continue;
    clauses.push_back(fmt::format("database {} takes {} of its maxmemory-per-database of {}", db,
                                  metrics::HumanBytes(bytes), metrics::HumanBytes(limit)));
  }
  if (clauses.empty()) return {};
  return fmt::format("{}, and no key there may be evicted, so writes that do not fit are refused",
                     fmt::join(clauses, ", "));
}

void DatabaseUsage::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoMemory | metrics::kPageRuntime);
  if (!rows) return;
  rows.Gauge("maxmemory_protected",
             {"kiwi_protected_max_bytes",
              "Quota of the databases that are protected from eviction; 0 if there is no limit."},
             QuotaBytes());
  MutexLock lock(mu_);
  rows.Gauge("used_memory_protected",
             {"kiwi_protected_bytes", "Memory of the databases that are protected from eviction."},
             protected_bytes_.load());
  for (const auto& [db, bytes] : bytes_by_db_)
    rows.Field(fmt::format("used_memory_db_{}", db), bytes);
  rows.Gauges({"kiwi_database_bytes",
               "Memory of each database that has keys or a limit. Search indexes count towards "
               "database 0."},
              [databases = bytes_by_db_](metrics::Samples& samples) {
                for (const auto& [db, bytes] : databases)
                  samples.Add({{"db", std::to_string(db)}}, bytes);
              });
  const std::map<int, uint64_t> limits = LimitsOfDatabases(keyspace_);
  for (const auto& [db, limit] : limits) rows.Field(fmt::format("maxmemory_db_{}", db), limit);
  rows.Gauges({"kiwi_database_max_bytes", "Limit of each database in maxmemory-per-database."},
              [limits](metrics::Samples& samples) {
                for (const auto& [db, limit] : limits)
                  samples.Add({{"db", std::to_string(db)}}, limit);
              });
}

}  // namespace kiwi::memory
