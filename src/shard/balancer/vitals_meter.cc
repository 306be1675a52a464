#include "shard/balancer/vitals_meter.h"

#include <algorithm>

#include "keyspace/keyspace.h"
#include "metrics/histogram.h"
#include "shard/node/stored_data.h"
#include "shard/plan/health.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kCaughtUpLagMs = 1000;
// On a node without writes, the last mean sync time stays valid for this long.
constexpr int64_t kSyncMemoryNs = 10'000'000'000;

}  // namespace

FollowerVitals VitalsOfFollower(const commands::MemberReport& member) {
  const bool heard = member.last_contact_ms >= 0 && member.last_contact_ms < kSilentMs;
  return {.node = member.id,
          .heard = heard,
          .caught_up = heard && member.connected && member.state == "replicate" &&
                       member.match > 0 && member.lag_ms <= kCaughtUpLagMs,
          .lag_ms = static_cast<uint64_t>(std::max<int64_t>(0, member.lag_ms))};
}

void VitalsMeter::Refresh() {
  Vitals vitals = measure_machine_();
  vitals.sync_us = MeasureSyncUs();
  const auto limit =
      static_cast<uint64_t>(local_.keyspace->Get(&keyspace::KeyspaceOptions::maxmemory));
  vitals.maxmemory = {limit, limit - std::min(limit, local_.keyspace->memory_bytes())};
  // The planner counts all data of a cache as free room, so a few keys with a TTL must not make
  // this node a cache.
  vitals.evicts = EvictableShare(*local_.keyspace) >= 0.5;
  // Followers measure too, because they may lead before the next call.
  std::vector<uint64_t> slot_bytes;
  if (local_.store->state()->sharded()) slot_bytes = MeasureSlots(*local_.keyspace);
  MutexLock lock(mu_);
  measured_ = std::move(vitals);
  slot_bytes_.swap(slot_bytes);
}

uint64_t VitalsMeter::MeasureSyncUs() {
  const raft::LogWriter& writer = local_.node->log_writer();
  metrics::HistogramSum total;
  total.Add(writer.sync_times());
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (total.count() > syncs_) {
    sync_us_ = 1 + (total.sum_ns() - syncs_ns_) / (total.count() - syncs_) / 1000;
    syncs_ = total.count();
    syncs_ns_ = total.sum_ns();
    synced_at_ns_ = now_ns;
  } else if (now_ns - synced_at_ns_ > kSyncMemoryNs) {
    sync_us_ = 0;
  }
  return std::max(sync_us_,
                  static_cast<uint64_t>(std::max<int64_t>(0, writer.sync_age_ns())) / 1000);
}

Vitals VitalsMeter::Read() const {
  Vitals vitals;
  {
    MutexLock lock(mu_);
    vitals = measured_;
  }
  const commands::ClusterReport cluster = membership_.Report(/*tls=*/false);
  vitals.fault = cluster.write_fault;
  if (cluster.leader_id != cluster.node_id) return vitals;
  for (const commands::MemberReport& member : cluster.members) {
    if (member.id != cluster.node_id) vitals.followers.push_back(VitalsOfFollower(member));
  }
  for (const uint64_t bytes : ReadSizes().bytes) {
    ++vitals.slots;
    vitals.data_bytes += bytes;
    vitals.largest_slot_bytes = std::max(vitals.largest_slot_bytes, bytes);
  }
  return vitals;
}

SlotSizes VitalsMeter::ReadSizes() const {
  SlotSizes sizes{.slots = local_.store->state()->owned};
  MutexLock lock(mu_);
  // The planner waits while the shards list fewer slots than there are.
  if (slot_bytes_.empty()) return {};
  for (const auto [first, last] : sizes.slots.ranges()) {
    sizes.bytes.insert(sizes.bytes.end(), slot_bytes_.begin() + first,
                       slot_bytes_.begin() + last + 1);
  }
  return sizes;
}

}  // namespace kiwi::shard
