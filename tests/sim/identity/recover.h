// kiwi-ctl recover, as in src/ctl/recovery/recover.cc: it plans each shard, stages the files,
// commits the job, and watches it.
#pragma once

#include <cstddef>
#include <vector>

#include "sim/identity/link.h"
#include "sim/identity/servers.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// One run of the command.
class RecoverRun {
 public:
  // The servers run for `rounds` after the commit. Only with kUntilRest does the command wait for
  // them.
  RecoverRun(State& state, Link& link, const Command& command, int rounds)
      : state_(state),
        link_(link),
        servers_(state),
        context_{.command = command},
        rounds_(rounds) {}

  // Returns kAborted if no shard needs a recovery, kInvalidArgument if there is no plan, and
  // kFailedPrecondition if a stored restore must be repeated or abandoned first.
  Status Run();
  // The nodes of the shard of Command::machine.
  const std::vector<Surveyed>& surveyed() const { return surveyed_; }
  // The stored job that the command has found, or null.
  const JobContext* found() const { return found_; }

 private:
  const Command& command() const { return context_.command; }
  // Watches a stored job. Returns true if it was the one that the command asks for, and has ended.
  Result<bool> Resume();
  void FindJob();
  bool HasBegunEverywhere(const Job& job);
  Status ReadBackups();
  std::vector<raft::Membership> ChooseShards();
  // Adds a part for the shard, unless it needs no recovery.
  Status PlanShard(const raft::Membership& known, uint32_t time_s);
  void CheckNeeded(const RecoveryPlan& plan);
  Status PlanSlots(size_t index);
  // Returns the file that restores a part, and the slots that it takes from no backup.
  Log Assemble(size_t index, shards::SlotSet* unsaved) const;
  // Returns the slots whose keys a part loses although no backup replaces them.
  shards::SlotSet Dropped(size_t index) const;
  Status Stage(size_t index, bool fenced);
  Status Restage(size_t index);
  Status Watch();

  State& state_;
  Link& link_;
  Servers servers_;
  JobContext context_;
  const int rounds_;
  const JobContext* found_ = nullptr;
  std::vector<Surveyed> surveyed_;
  std::vector<Log> files_;
};

}  // namespace kiwi::identity::sim
