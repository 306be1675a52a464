// Tells whether this node's log is the one that its cluster knows, and whether it can be trusted.
#pragma once

#include <atomic>
#include <cstdint>

#include "raft/core/types.h"

namespace kiwi::raft {

// The class is thread-safe. The driver keeps it up to date.
class LogIdentity {
 public:
  // `incarnation` is InitialState::incarnation of the log.
  LogIdentity(NodeId node, uint64_t incarnation) : node_(node), incarnation_(incarnation) {}

  // Returns false if the membership names another log for this node, or none yet. The node may then have lost what it
  // acknowledged, so it does not vote, acknowledge or campaign.
  bool verified() const { return verified_.load(); }
  // Returns true once this node has voted or followed a leader with this log.
  bool used() const { return used_.load(std::memory_order_acquire); }
  // Returns CoreOptions::log_maybe_truncated, until a leader has caught this node up or an operator accepts the log.
  bool maybe_truncated() const { return maybe_truncated_.load(); }
  // Returns true if the node must recover after a restart: while its log may be truncated, and after an operator has
  // accepted that, until the cluster has committed an entry (Core::loss_accepted).
  bool recovers_at_restart() const { return recovers_at_restart_.load(); }
  // Returns true while this node keeps committed entries that its leader lacks (Divergence::kKeepingData).
  bool diverged() const { return diverged_.load(); }

  bool IsNamedIn(const Membership& membership) const {
    const Member* const self = membership.Find(node_);
    if (self == nullptr || self->incarnation == incarnation_) return true;
    return self->incarnation == 0 &&
           membership.index > 0;  // The cluster has yet to record the log.
  }
  void SetVerified(bool verified) { verified_.store(verified); }
  void MarkUsed() { used_.store(true, std::memory_order_release); }
  void SetMaybeTruncated(bool maybe_truncated) { maybe_truncated_.store(maybe_truncated); }
  void SetRecoversAtRestart(bool recovers) { recovers_at_restart_.store(recovers); }
  void SetDiverged(bool diverged) { diverged_.store(diverged); }

 private:
  const NodeId node_;
  const uint64_t incarnation_;
  std::atomic<bool> verified_{true};
  std::atomic<bool> used_{false};
  std::atomic<bool> maybe_truncated_{false};
  std::atomic<bool> recovers_at_restart_{false};
  std::atomic<bool> diverged_{false};
};

}  // namespace kiwi::raft
