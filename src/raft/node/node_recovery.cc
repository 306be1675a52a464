// Behaviour of a node while the disk of its log refuses writes, and its recovery.
#include <chrono>
#include <utility>

#include "base/log.h"
#include "base/ticks.h"
#include "raft/node/node.h"

namespace kiwi::raft {

void Node::StorageFailed(const Status& status) {
  KIWI_LOG(
      kError,
      "cannot write the Raft log, refusing writes until the disk accepts them again error=\"{}\"",
      status.ToString());
  std::vector<Proposal*> waiting;
  std::deque<InFlight> unknown;
  {
    MutexLock lock(core_mu_);
    storage_status_ = status;
    storage_failed_.store(true);
    // Their entries stay in the core: they may yet be written, and then take effect.
    for (InFlight& entry : in_flight_) {
      unknown.push_back({.proposals = std::move(entry.proposals)});
      entry.proposals.clear();
    }
    waiting.swap(batching_);
    blocked_since_ns_ = 0;
    FailForwarded();
    // Another node's disk may be well.
    if (core_->role() == Role::kLeader && peers_ != nullptr) {
      if (const NodeId next = FurthestPeer().id; next != kNoNode)
        (void)core_->TransferLeadership(next);
    }
  }
  for (InFlight& entry : unknown) FailAll(&entry.proposals, ProposalError::kUnknown);
  queue_.TakeAll(&waiting);
  FailAll(&waiting, ProposalError::kStorage);
  writer_.Wake();
}

// The handover that was tried when the storage failed found nobody to lead, maybe. Who has all that
// this leader has sent since has a disk that takes it.
void Node::LeaveToHealthyDisk() {
  MutexLock lock(core_mu_);
  if (peers_ == nullptr || core_->role() != Role::kLeader) return;
  const Furthest next = FurthestPeer();
  if (next.id == kNoNode || next.match < core_->last_index()) return;
  (void)core_->TransferLeadership(next.id);
}

// Each attempt reads the whole log: only Stop cuts the pause short.
void Node::PauseRecovery() {
  const auto pause = std::chrono::nanoseconds(options_.storage_retry_ms * 1'000'000);
  const uint64_t start = Ticks::Now();  // the time of the wait, which is not clock_'s
  while (!stopping_.load()) {
    const auto passed = std::chrono::nanoseconds(Ticks::ToNs(start, Ticks::Now()));
    if (passed >= pause) return;
    writer_.Sleep(pause - passed);  // a log that is well again is driven anyway
  }
}

// On the log thread, while the storage is failed. Proves the disk writable again, then writes anew
// what failed: into new files, never by repeating the sync that failed.
void Node::RecoverStorage() {
  PauseRecovery();
  {
    MutexLock lock(core_mu_);
    RefuseWaiting(ProposalError::kStorage);
    // Batched while the storage failed: it is written, but may not come to be applied.
    for (InFlight& entry : in_flight_) FailAll(&entry.proposals, ProposalError::kUnknown);
    FailForwarded();
  }

  const bool owned = has_failed_work_.load();  // else it was the sync of everysec that failed
  if (!owned && !writer_.Acquire()) return;    // nobody writes to the log while it is resumed
  Status status = resume_log_();
  if (status.ok()) status = owned ? writer_.Write(failed_work_, true) : log_->Sync();
  // The write that failed had reached the disk after all, as a whole.
  if (owned && status.code() == StatusCode::kSnapshotOutOfDate) status = {};
  if (status.ok()) writer_.NoteSynced(log_->LastIndex());
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (status.ok() && !core_->error().ok()) {
      core_->ReadAgain();
      actions = ProcessReady();
      status = core_->error();
    }
    storage_status_ = status;
    // A write that failed while we looked at the sync alone is for the next try.
    if (status.ok() && owned == has_failed_work_.load()) storage_failed_.store(false);
  }
  Dispatch(actions);
  if (!owned) writer_.Release();
  if (storage_failed()) return LeaveToHealthyDisk();
  KIWI_LOG(kInfo, "the Raft log can be written again, accepting writes");
  if (owned) {
    has_failed_work_.store(false);
    Persisted(std::exchange(failed_work_, {}));
    DriveLog(LogOwner::kLogThread);
  }
}

}  // namespace kiwi::raft
