// A recovery that the operator has agreed to, stored on the nodes so that they finish it whatever
// happens to kiwi-ctl. It has one part for each shard that it recovers.
//
// 1. Commit. kiwi-ctl stores the job on the runner of the first part. A part's runner is its first
//    node. Until then nothing has changed.
// 2. Spread. That runner stores the job on all other nodes, so that every node that is fenced knows
//    why. It then fences the other shards, which could otherwise migrate slots to a recovered one.
// 3. Each runner performs the procedure of recovery.h for its shard, and stores the bootstrap
//    record before it delivers it. The later parts wait for the first, whose users and directory
//    they need.
// 4. Each runner passes the record on to the nodes that have missed it.
//
// Every step may be repeated, and the next one follows from the views of the nodes. So a runner
// stores no progress except the record.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "raft/identity/protocol.h"
#include "raft/identity/recovery.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

// The agreed recovery of one shard.
struct JobPart {
  RecoveryRequest request;
  Fence fence;                          // Names the generation that ends, and its successor.
  std::vector<Address> nodes;           // The initial members. The first is the runner.
  std::vector<raft::NodeId> lost_with;  // The agreed RecoveryPlan::lost_with.

  uint64_t generation() const { return fence.successor.generation; }
  bool Valid() const { return !nodes.empty() && nodes.size() <= kMembersMax && generation() != 0; }
  static auto Fields(auto& p) { return std::tie(p.request, p.fence, p.nodes, p.lost_with); }
};

struct Job {
  std::vector<JobPart> parts;  // In the order of the shards.
  uint64_t revision = 0;       // Increases when kiwi-ctl has staged a part's file again.
  std::string title;           // For operators, such as "the restore from /backup/monday".
  bool automatic = false;      // The nodes have planned it (MayRecoverAutomatically, cache.h).
  std::string context;         // Input for the `prepare` function of AdvancePart.

  // Returns the index of the part that includes the node at `address`.
  std::optional<size_t> PartOf(const Address& address) const;
  bool IsSameAs(const Job& other) const {
    return parts.front().generation() == other.parts.front().generation() &&
           revision == other.revision;
  }
  bool Valid() const { return !parts.empty(); }
  static auto Fields(auto& j) {
    return std::tie(j.parts, j.revision, j.title, j.automatic, j.context);
  }
};

// Returns true if the job starts a cache again without keys (cache.h).
inline bool IsHealingJob(const Job& job) {
  return job.automatic && job.parts.front().request.source == Source::kNothing;
}

// Returns true if the job recovers shards after a power cut (MayRecoverAutomatically).
inline bool IsPowerCutJob(const Job& job) { return job.automatic && !IsHealingJob(job); }

struct JobStatus {
  std::optional<Job> job;
  std::string activity;         // The step that the job is at, or the obstacle that it waits for.
  bool blocked = false;         // The job cannot continue without kiwi-ctl.
  uint64_t data_bytes = 0;      // The size of the data that the node would load at a restart.
  uint64_t received_bytes = 0;  // The progress of a snapshot that the node receives,
  uint64_t expected_bytes = 0;  // and an estimate of its size.
  int64_t applied_unix_ms = 0;  // The time of the last write that the node has applied, or 0.
  std::string archive =
      {};  // The location of the archive of the node's generation, if it knows one.
  // The members that the node hears from, with the addresses that they announce now.
  std::vector<raft::Member> heard = {};

  // Ignores the revision, which only the runner of the revised part receives.
  bool Holds(const Job& other) const {
    return job && job->parts.front().generation() == other.parts.front().generation();
  }
  static auto Fields(auto& s) {
    return std::tie(s.job, s.activity, s.blocked, s.data_bytes, s.received_bytes, s.expected_bytes,
                    s.applied_unix_ms, s.archive, s.heard);
  }
};

// Makes a node store the job, and take its part in it. The node replies once the job is durable.
inline constexpr rpc::Method<Job> kStoreJob{"identity.store-job", 30s};
inline constexpr rpc::Method<rpc::Nothing, JobStatus> kReadJob{"identity.read-job", 30s};
// Makes a node drop the job whose first part has this generation, once its current step has ended.
// Lifts no fence. Returns true if the node had already made the bootstrap record of its part.
inline constexpr rpc::Method<uint64_t, bool> kCancelJob{"identity.cancel-job", 1h};

// Returns the part that carries out `plan`, with the addresses at which its nodes were surveyed.
JobPart MakePart(const RecoveryRequest& request, const RecoveryPlan& plan);

// Returns true if the node has its shard's data, and follows a leader.
bool IsInService(const NodeView& node);
// Returns true if the node belongs to the generation that `part` starts.
bool HasBegun(const JobPart& part, const NodeView& node);
// Returns true if `part` can no longer include the node, because of another recovery.
bool IsSuperseded(const JobPart& part, const NodeView& node);

// Returns true if the node should store `offered` in place of `held`, which may be null. A node
// takes no job whose generation it has begun, and of two jobs the one with the later generation.
// Returns kInvalidArgument if the job is not meant for the node, or is superseded.
Result<bool> ShouldStore(const NodeView& self, const Job* held, const Job& offered);
// Returns true if the node has no further use for its job. A runner must also have finished its
// part (AdvancePart), unless that is superseded.
bool IsOver(const NodeView& self, const Job& job, bool part_finished);

// Stores the job on all nodes of the job, and returns the first error. The first runner must have
// succeeded in this before it calls AdvancePart without a record. A runner gets the job before the
// other nodes of its part, so they may drop the job if it lacks it.
Status SpreadJob(Nodes& nodes, const Job& job);
// Takes the next steps for the part at `index`. Only its runner may call this. `record` is the
// stored bootstrap record, or null. `prepare` works as for Recover, and must also store plan.record
// durably, because two different records of one generation would split the shard.
//
// Returns ok once no node of the part still needs the record. Returns kFailedPrecondition if the
// part cannot continue as agreed, for example because it would lose more. After any other error,
// whose message names what the job waits for, call it again.
Status AdvancePart(Nodes& nodes, const Job& job, size_t index, const JoinToken* record,
                   Entropy entropy, FunctionRef<Status(RecoveryPlan&)> prepare);

// Returns true if a shard has lost its quorum only because machines have crashed with writes that
// raft.fsync allowed to be unsynced. That setting is the consent to a recovery. `nodes` is the
// result of SurveyGroup.
//
// Every voter must answer at its stored address with its own, undamaged disk. No node of the old
// generation can then serve on, and copies of the disks that run elsewhere cannot fence the
// original.
bool MayRecoverAutomatically(std::span<const Surveyed> nodes);
// Returns true if an automatic recovery has fenced a shard, and can finish it once shard 1 has a
// leader. Nothing in that shard changes until then, so shard 1 may recover without its leader.
// `surveyed` is the result of SurveyGroup, and `listed` is the shard's generation in the directory.
bool AwaitsFirstShard(Nodes& nodes, std::span<const Surveyed> surveyed, uint64_t listed);
// Returns true if a node of the shard holds a job. Shard 1 must leave such a shard out of its
// automatic job, because the two jobs would block each other.
bool HoldsJob(Nodes& nodes, std::span<const Surveyed> surveyed);
// Returns true if this node plans the automatic recovery of its shard: it is the voter with the
// lowest id. Also returns true for a member that still awaits its data and so knows no roles; it
// must look them up in its survey.
bool PlansAutomatically(const NodeView& self);

}  // namespace kiwi::identity
