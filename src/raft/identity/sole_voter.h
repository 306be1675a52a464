// Rules for a disk that names itself as the only voter.
//
// Such a disk needs nobody's vote, so Raft never tells it that it is an older copy, from before its
// cluster grew. It would lead beside the real cluster, and even its first empty entry could have
// the term and index of a real one. So after a start it first listens for the members that greet
// its address. A copy that they cannot reach in that time does lead, and stops once they reach it.
#pragma once

#include <cstdint>

#include "raft/core/types.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

// Returns true if the node's membership lets it lead without any other node.
bool IsSoleVoter(const NodeView& self);
// Returns true if a node that has just started must listen for callers before it campaigns, appends
// or serves a read.
bool MustListen(const NodeView& self);

// The facts about a node's log that its NodeView lacks. Read them after the view.
struct OwnLog {
  // The index of the newest membership change in the log, whether it is applied or not.
  raft::LogIndex last_change = 0;
  bool has_led = false;  // The node has been the leader since it started.
};

enum class Rollback : uint8_t {
  kNone,    // The other node proves nothing.
  kFollow,  // The disk is an older copy. The node must follow as one that has lost its vote.
  kStop,    // It also has entries of its own, or was replaced. The node must fence its disk.
};

// Decides whether `other`, the membership of a node that has answered or called, shows that this
// sole voter runs on an older copy of its disk. `self` must be captured after `other`.
Rollback JudgeRollback(const NodeView& self, const OwnLog& log, const raft::Membership& other);

}  // namespace kiwi::identity
