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

// Measures this node's vitals, and the sizes of its slots. Refresh does all work that may block, so
// that a busy keyspace or a hung disk delays no report.
class VitalsMeter {
 public:
  // `measure_machine` fills in the host, the zone, the load, the memory and the disk. `membership` must outlive
  // the meter.
  VitalsMeter(const LocalShard& local, commands::MembershipView* membership,
              std::function<Vitals()> measure_machine)
      : local_(local), membership_(*membership), measure_machine_(std::move(measure_machine)) {}

  // Takes a new measurement. Call about once a second, always on the same thread.
  void Refresh() KIWI_EXCLUDES(mu_);

  // These two combine the last measurement with the shard's current state. They are thread-safe,
  // and never wait.
  Vitals Read() const KIWI_EXCLUDES(mu_);
  SlotSizes ReadSizes() const KIWI_EXCLUDES(mu_);

 private:
  uint64_t MeasureSyncUs();

  const LocalShard local_;
  commands::MembershipView& membership_;
  const std::function<Vitals()> measure_machine_;
  // Used only by Refresh: the log's totals at its last observed sync, and the mean of that period.
  uint64_t syncs_ = 0;
  uint64_t syncs_ns_ = 0;
  int64_t synced_at_ns_ = 0;
  uint64_t sync_us_ = 0;

  mutable Mutex mu_;
  Vitals measured_ KIWI_GUARDED_BY(mu_);
  // Empty until this node has measured as part of a shard.
  std::vector<uint64_t> slot_bytes_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shard
