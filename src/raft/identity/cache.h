// The rules by which a cache heals without an operator (docs/decisions/094). A node in cache mode
// (Peers::cache) loses its log and its votes with its process, so every restart is a lost disk.
//
// While a quorum runs, the leader admits the restarted node as a new member (admission.h). Without
// one, no survivor can prove that it has the last acknowledged write. A cache may be empty, but
// must never be stale, so the nodes start the next generation without keys. That is an ordinary
// recovery job (job.h), called a healing job, and choosing the cache mode is the consent to it.
//
// A healing job has nothing to preserve. So a node gives it up whenever it gets stuck, and any node
// may plan another. If several do, the one with the later generation prevails.
#pragma once

#include <span>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/identity/job.h"
#include "raft/identity/recovery.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

// In the next two functions, `nodes` is the result of SurveyGroup, and `known` is the shard's
// membership according to the other shards, as in RecoveryRequest::group.

// Returns true if none of the nodes leads, and they cannot elect a leader.
bool HasLostQuorum(std::span<const Surveyed> nodes, const raft::Membership& known);

struct Healing {
  RecoveryRequest request;
  RecoveryPlan plan;
};

// Plans the empty generation that follows the shard's present one. Every voter's address must
// answer, because the job then fences each process that could vote in the old generation. If the
// voters of the newest generation are unknown, every member's address must answer.
//
// Returns kBusy if such an address is silent, and kInvalidArgument if a member is not a cache.
Result<Healing> PlanHealing(std::span<const Surveyed> nodes, const raft::Membership& known,
                            Entropy entropy);

// Returns true if `node`, which holds `job`, still expects it to start a generation. No healing job
// may be planned for the node meanwhile, or it could replace an operator's restore.
bool AwaitsJob(const NodeView& node, const Job& job);

// Returns true if the node is a cache that has missed a recovery, and asks the new generation to
// admit it. Unlike a fenced disk, it has no data that an operator might want.
bool RejoinsAfterFence(const NodeView& node);

}  // namespace kiwi::identity
