#include "raft/identity/sole_voter.h"

#include <algorithm>

namespace kiwi::identity {
namespace {

bool HasOtherVoter(const raft::Membership& membership, raft::NodeId self) {
  const auto other = [self](raft::NodeId id) { return id != self; };
  return std::ranges::any_of(membership.voters, other) ||
         std::ranges::any_of(membership.voters_outgoing, other);
}

}  // namespace

bool IsSoleVoter(const NodeView& self) {
  return self.disk == Disk::kIntact && !self.fenced() && !self.maybe_short &&
         !self.membership.voters.empty() && !HasOtherVoter(self.membership, self.self.id);
}

bool MustListen(const NodeView& self) {
  // A generation that a bootstrap or a recovery has only just begun has had no other voters.
  const bool begins = self.record && self.last_index <= self.membership.index;
  return IsSoleVoter(self) && self.self.raft_port != 0 && !begins;
}

Rollback JudgeRollback(const NodeView& self, const OwnLog& log, const raft::Membership& other) {
  const raft::Membership& own = self.membership;
  if (!IsSoleVoter(self) || !SameShard(own, other) || other.generation != own.generation ||
      !HasOtherVoter(other, self.self.id)) {
    return Rollback::kNone;
  }
  // Only this node can have committed the first change after its own membership. So its log has
  // lost entries if the other node knows a later change, or a member that never joined here.
  const bool changing = log.last_change > own.index;
  if (other.index <= std::max(log.last_change, own.index) &&
      (changing || other.last_id <= own.last_id)) {
    return Rollback::kNone;
  }
  // The log is a prefix of the real one only if it ends before the change that it lacks.
  const bool appended = log.has_led || self.last_index >= other.index ||
                        (other.voters_term != 0 && self.last_term > other.voters_term);
  const raft::Member* const member = other.Find(self.self.id);
  if (!appended && member != nullptr && member->disk_id == self.self.disk_id)
    return Rollback::kFollow;
  // A pending change may add the other voters, so judge again once it is applied.
  return changing ? Rollback::kNone : Rollback::kStop;
}

}  // namespace kiwi::identity
