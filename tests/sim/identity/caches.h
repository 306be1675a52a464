// The servers' part in the healing of a cache: they carry out the rules of
// src/raft/identity/cache.h, as src/cluster/recovery/healer.cc does.
#pragma once

#include <vector>

#include "base/status.h"
#include "raft/identity/cache.h"
#include "sim/identity/link.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Operates on `state`, and keeps no state of its own.
class Caches {
 public:
  explicit Caches(State& state) : state_(state) {}

  // Lets each node drop a stuck job, or plan a new one. If `idle` is set, nothing else makes
  // progress, so the timers expire. Returns true if that has changed anything.
  bool Work(bool idle);

 private:
  bool GivesUp(const Machine& machine, bool idle) const;
  bool SuspectsLoss(int machine, bool idle) const;
  bool NeedsHealing(const std::vector<Surveyed>& nodes, const raft::Membership& known) const;
  std::vector<Healing> PlanShards(int machine, Link& link);
  Status Heal(int machine);

  State& state_;
};

}  // namespace kiwi::identity::sim
