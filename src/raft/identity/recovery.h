// Disaster recovery: ends the generation of a shard that cannot continue, and starts a new one with
// a higher Membership::generation. README.md has a worked example. One node, the donor, supplies
// the data. This is the only procedure that may lose acknowledged writes.
//
// 1. Plan. The operator sees the losses, and consents.
// 2. Fence every disk that answers, so that it acknowledges nothing more in the old generation.
// 3. Plan again, now that the logs are frozen. Stop if more would be lost.
// 4. Deliver the bootstrap record to the donor, which passes it on.
//
// Steps 2 to 4 run as a stored job (job.h). No disk gives up its data before the donor has begun
// the generation.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "raft/identity/protocol.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

enum class Source : uint8_t {
  kSurvivors,  // The most up-to-date surviving log, or the checkpoint on a damaged disk.
  kFile,       // A file that the caller uploads to the donor (kWriteStaged).
  kNothing,
};

struct RecoveryRequest {
  // The shard to recover, with the newest generation and members that the caller knows of from
  // other sources, such as a backup or the shard directory. If its cluster id is 0, all surveyed
  // nodes must belong to the same shard.
  raft::Membership group;
  Source source = Source::kSurvivors;
  raft::NodeId donor = raft::kNoNode;  // The donor, if the operator has chosen one.
  // The Unix time of this recovery, in seconds. If two recoveries are unaware of each other, the
  // later one wins, because its operator has agreed to lose the nodes that took part in the earlier
  // one.
  uint32_t time_s = 0;
  // With Source::kFile: the name of the file once it is staged. The node that has it is the donor.
  std::string staged;

  bool Valid() const { return source <= Source::kNothing && group.Valid(); }
  static auto Fields(auto& r) { return std::tie(r.group, r.source, r.donor, r.time_s, r.staged); }
};

struct RecoveryPlan {
  // The generation that this recovery ends: the newest Membership::generation known to any node. If
  // the donor's data are from an earlier generation, all writes of the ended generation are lost.
  uint64_t ended = 0;
  // The JoinToken that starts the new generation, with the donor first in `reservations`. Absent
  // members remain in the membership as learners, so that the shard keeps contacting their
  // addresses. The shard can then fence an old disk that reappears at such an address, or admit an
  // uninitialized disk there.
  JoinToken record;
  // The nodes that take part, in the order of record.reservations.
  std::vector<Surveyed> initial_members;
  // Members that do not answer, or whose address is now used by a node of another cluster or shard.
  // They may still be serving, and must be stopped. If no node knows the membership, this lists the
  // unresponsive addresses instead, each with id 0.
  std::vector<raft::Member> absent;
  // With Source::kSurvivors: the sorted ids of members that may hold writes that will be lost in
  // this recovery.
  std::vector<raft::NodeId> lost_with;
};

// Returns the newest membership of the shard, which is `group` unless a node knows a later one.
// Returns kInvalidArgument if the nodes belong to different clusters or shards.
Result<raft::Membership> NewestMembership(std::span<const Surveyed> nodes,
                                          const raft::Membership& group);
// Surveys `addresses`, and then every member and configured peer named in the answers, until no new
// address turns up. A node of another cluster or shard is treated as unresponsive.
std::vector<Surveyed> SurveyGroup(Nodes& nodes, std::vector<Address> addresses,
                                  const raft::Membership& group);
// Returns true if the shard needs no recovery: a quorum of its newest generation is intact and can
// elect a leader, and no member has diverged.
bool CanContinue(std::span<const Surveyed> nodes, const raft::Membership& group);
// Plans a recovery from the nodes' answers (step 1 at the top of this file). Returns
// kInvalidArgument if no node can supply the data.
Result<RecoveryPlan> PlanRecovery(const RecoveryRequest& request, std::span<const Surveyed> nodes,
                                  Entropy entropy);
// Returns the addresses of `nodes`, which must all have answered, in the order in which to fence
// them. The leader is last, so that it has applied everything that the shard has acknowledged.
std::vector<Address> FencingOrder(std::span<const Surveyed> nodes);
// Performs steps 2 to 4 of the procedure at the top of this file, and returns the final plan.
// Returns kFailedPrecondition if there is no such plan, or if it would lose more than `confirmed`,
// the plan that the operator agreed to.
//
// Calls `prepare` with the final plan while the old logs are frozen. `prepare` must fill in
// record.commands.
Result<RecoveryPlan> Recover(Nodes& nodes, const RecoveryRequest& request,
                             const RecoveryPlan& confirmed, Entropy entropy,
                             FunctionRef<Status(RecoveryPlan&)> prepare);

}  // namespace kiwi::identity
