// The servers' part in a recovery: they carry out the rules of src/raft/identity/job.h, as
// src/cluster/recovery/job_service.cc does.
#pragma once

#include <cstddef>
#include <memory>

#include "raft/identity/job.h"
#include "sim/identity/link.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Operates on `state`, and keeps no state of its own.
class Jobs {
 public:
  explicit Jobs(State& state) : state_(state) {}

  // Handles StoreJob.
  Status Accept(int machine, Job job);
  // Lets each node take one step. Returns true if that has changed anything.
  bool Work();

 private:
  void Tick(int machine);
  Status Follow(int machine, const JobPart& part) const;
  Status Run(int machine, const std::shared_ptr<const StoredJob>& stored, size_t index);
  Status PrepareRecord(Link& link, const Job& job, size_t index, RecoveryPlan& plan);
  Status RecoverAfterPowerCut(int machine);

  State& state_;
};

}  // namespace kiwi::identity::sim
