// Prevents a node from joining a cluster while it adds others to its own. Two nodes that add each
// other would both give up the cluster that the other one relies on.
#pragma once

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::membership {

// Thread-safe; never waits.
class JoinGate {
 public:
  // kBusy: this node is adding a node, or is already joining. Call EndJoining if joining fails; a
  // node that was accepted restarts instead.
  Status BeginJoining() {
    MutexLock lock(mu_);
    if (joining_) return {StatusCode::kBusy, "this node is already joining a cluster"};
    if (taking_in_ > 0) {
      return {StatusCode::kBusy, "this node is adding another node to its cluster"};
    }
    joining_ = true;
    return {};
  }
  void EndJoining() {
    MutexLock lock(mu_);
    joining_ = false;
  }
  // Permanent: this node must join a cluster itself.
  void AcceptNobody() {
    MutexLock lock(mu_);
    accepts_nobody_ = true;
  }
  bool accepts_nobody() const {
    MutexLock lock(mu_);
    return accepts_nobody_;
  }

  // While an object with an ok `status` exists, this node joins no cluster. Several may exist.
  class TakingIn {
   public:
    explicit TakingIn(JoinGate& gate) : gate_(gate), status_(gate.BeginTakingIn()) {}
    ~TakingIn() {
      if (status_.ok()) gate_.EndTakingIn();
    }
    TakingIn(const TakingIn&) = delete;
    TakingIn& operator=(const TakingIn&) = delete;
    const Status& status() const { return status_; }

   private:
    JoinGate& gate_;
    const Status status_;
  };

 private:
  Status BeginTakingIn() {
    MutexLock lock(mu_);
    if (joining_ || accepts_nobody_) {
      return {StatusCode::kBusy, "this node is joining a cluster itself"};
    }
    ++taking_in_;
    return {};
  }
  void EndTakingIn() {
    MutexLock lock(mu_);
    --taking_in_;
  }

  mutable Mutex mu_;
  bool joining_ KIWI_GUARDED_BY(mu_) = false;
  bool accepts_nobody_ KIWI_GUARDED_BY(mu_) = false;
  int taking_in_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::membership
