#include "request/memory/database_usage.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>

namespace kiwi::memory {

using keyspace::KeyspaceOptions;

void DatabaseUsage::Tick(int64_t now_ms) {
  constexpr int64_t kReportMs = 1000;
  const keyspace::DatabaseSet evictable{keyspace_.Get(&KeyspaceOptions::maxmemory_evict_databases)};
  MutexLock lock(mu_);
  if (evictable.all() && now_ms < due_ms_) return;
  due_ms_ = now_ms + kReportMs;
  bytes_by_db_.clear();
  if (const uint64_t bytes = keyspace_.index_bytes(); bytes != 0) bytes_by_db_[0] = bytes;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    StripeBytes& figures = stripes_[static_cast<size_t>(stripe)];
    if (const keyspace::StripeLock reading(keyspace_, keyspace::StripeSet::Of(stripe),
                                           keyspace::LockMode::kSharedBriefly, MayBlock::kNo);
        reading.held()) {
      figures.clear();
      keyspace_.VisitBytes(stripe,
                           [&](int db, uint64_t bytes) { figures.emplace_back(db, bytes); });
    }
    for (const auto& [db, bytes] : figures) bytes_by_db_[db] += bytes;
  }
  uint64_t total = 0;
  for (const auto& [db, bytes] : bytes_by_db_) total += IsProtected(db) ? bytes : 0;
  protected_bytes_ = total;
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

// The budget enforces maxmemory itself, with current figures.
bool DatabaseUsage::ExceedsQuota(uint64_t bytes) const {
  const uint64_t quota = QuotaBytes();
  return bytes > quota && std::cmp_less(quota, keyspace_.Get(&KeyspaceOptions::maxmemory));
}

std::string DatabaseUsage::Describe() const {
  MutexLock lock(mu_);
  const uint64_t quota = QuotaBytes();
  if (quota == 0 || protected_bytes_ <= quota / 10 * 9) return {};
  const auto largest = std::ranges::max_element(
      bytes_by_db_, {}, [this](const auto& db) { return IsProtected(db.first) ? db.second : 0; });
  return fmt::format(
      "the protected databases take {} of their quota of {}, above which their writes are refused; "
      "the largest is database {} with {}",
      metrics::HumanBytes(protected_bytes_), metrics::HumanBytes(quota), largest->first,
      metrics::HumanBytes(largest->second));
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
               "Memory of each database that holds keys. Search indexes count towards database 0."},
              [databases = bytes_by_db_](metrics::Samples& samples) {
                for (const auto& [db, bytes] : databases)
                  samples.Add({{"db", std::to_string(db)}}, bytes);
              });
}

}  // namespace kiwi::memory
