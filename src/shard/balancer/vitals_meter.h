// Measures this node's vitals, and the sizes of its slots.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "commands/views/membership_view.h"
#include "shard/core/report.h"
#include "shard/node/service.h"
#include "shard/plan/snapshot.h"

namespace kiwi::shard {

// Returns what a leader knows about another member.
FollowerVitals VitalsOfFollower(const commands::MemberReport& member);

// Refresh does all work that may wait, so that a busy keyspace or a hanging disk delays no report.
class VitalsMeter {
 public:
  // `measure_machine` fills in the host, the zone, the load, the memory and the disk. `membership` must outlive
  // the meter.
  VitalsMeter(const LocalShard& local, commands::MembershipView* membership,
              std::function<Vitals()> measure_machine)
      : local_(local), membership_(*membership), measure_machine_(std::move(measure_machine)) {}

  // Measures anew. Call this about once a second, always on the same thread.
  void Refresh() KIWI_EXCLUDES(mu_);

  // The following methods combine the last measurement with the present state of the shard. Any thread may
  // call them, and they never wait.
  Vitals Read() const KIWI_EXCLUDES(mu_);
  SlotSizes ReadSizes() const KIWI_EXCLUDES(mu_);

 private:
  uint64_t MeasureSyncUs();

  const LocalShard local_;
  commands::MembershipView& membership_;
  const std::function<Vitals()> measure_machine_;
  // Only Refresh uses these. They hold the log's totals when it had last synced, and the mean before that.
  uint64_t syncs_ = 0;
  uint64_t syncs_ns_ = 0;
  int64_t synced_at_ns_ = 0;
  uint64_t sync_us_ = 0;

  mutable Mutex mu_;
  Vitals measured_ KIWI_GUARDED_BY(mu_);
  // It is empty until this node has measured as part of a shard.
  std::vector<uint64_t> slot_bytes_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shard
