// Moves proposals from the queue into the log: a leader batches them into entries, and a follower
// forwards them to the leader. Afterwards it retries or fails them as the ProposalTracker decides.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "raft/core/core.h"
#include "raft/core/types.h"
#include "raft/node/checkpoint_scheduler.h"
#include "raft/node/entry_clock.h"
#include "raft/node/forwarding.h"
#include "raft/node/log_window.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/proposal.h"
#include "raft/node/proposal_tracker.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Thread-safe. Lock order: the core's lock first, then mu_. Proposal::Failed may be called with
// both held.
class Proposer final : public ForwardedProposals {
 public:
  // The objects pointed to must outlive the proposer.
  struct Parts {
    StateMachine* machine = nullptr;
    Clock* clock = nullptr;
    EntryClock* entry_clock = nullptr;
    const AppliedState* applied = nullptr;
    const CheckpointScheduler* checkpoints = nullptr;
    LogWriter* writer = nullptr;
    runtime::Runtime* runtime = nullptr;  // Needed only once a follower has reported a lag.
  };
  // Arguments of one call of Batch.
  struct Round {
    // True if the leader may append, because it has applied all entries of earlier terms.
    bool may_append = false;
    // True if the caller may be a net loop. Large and bulk proposals then stay queued.
    bool inline_caller = false;
    // If false, Batch never calls `unlocked`, and proposals that would need it stay queued.
    bool owns_log = true;
    // Runs its argument without the core's lock, so that a long copy delays no heartbeat.
    FunctionRef<void(FunctionRef<void()>)> unlocked;
  };

  Proposer(const NodeOptions& options, const Parts& parts);
  // Call before the node starts. Without peers, the node is a cluster of one.
  void SetPeers(Peers* peers) { peers_ = peers; }

  // Queues the proposal, or fails it at once.
  void Propose(Proposal* proposal);
  ProposalQueue& queue() { return queue_; }
  const ProposalQueue& queue() const { return queue_; }
  // Returns true if Batch would find something to do.
  bool HasWork() const;
  // Returns true while bulk proposals wait for a checkpoint that shortens the log.
  bool holds_bulk() const;
  uint64_t entries_proposed() const { return entries_proposed_.load(); }
  // Returns the index of the last entry that this proposer has built, or 0.
  LogIndex last_proposed() const { return last_proposed_.load(); }
  size_t forwarded_bytes() const KIWI_EXCLUDES(mu_);
  size_t CountAppended() const KIWI_EXCLUDES(mu_);
  // Returns true if a proposal is queued, forwarded or uncommitted. Bulk proposals that are held on
  // purpose do not count.
  bool AnyWaiting() const KIWI_EXCLUDES(mu_);

  // --- For the driver, under the core's lock ---
  // Turns queued proposals into one entry, or forwards them in one message. Calls must not overlap,
  // not even during Round::unlocked. Returns false if the work is too large for this caller, and is
  // left to the log thread.
  bool Batch(Core& core, const Round& round) KIWI_EXCLUDES(mu_);
  void OnLeaderChanged(Term term, NodeId leader) KIWI_EXCLUDES(mu_);
  // Returns the committed entry's proposals if this node built it.
  std::optional<AppendedEntry> OnCommitted(const Entry& entry) KIWI_EXCLUDES(mu_);
  // Notes Message::apply_lag_ms of one of `voters` voters.
  void OnApplyLag(NodeId voter, uint64_t lag_ms, size_t voters, int64_t now_ns) KIWI_EXCLUDES(mu_);
  void OnSynced(LogIndex index) KIWI_EXCLUDES(mu_);
  void OnSnapshotAccepted(LogIndex index) KIWI_EXCLUDES(mu_);

  // --- For the applier ---
  Proposal* TakeForwarded(uint64_t run_id, uint64_t sequence) override KIWI_EXCLUDES(mu_);
  void OnApplied(Term term) KIWI_EXCLUDES(mu_);
  void OnInstallingSnapshot(const SnapshotMeta& meta) KIWI_EXCLUDES(mu_);

  // --- For the transport's data loop ---
  // Queues a follower's proposals. Call Node::Kick afterwards.
  void OnForward(NodeId from, std::string message) KIWI_EXCLUDES(mu_);
  void OnForwardAnswer(std::string_view answer) KIWI_EXCLUDES(mu_);
  // Notes that messages to or from `peer` may be lost. Call before a new connection to `peer` can
  // carry messages.
  void OnLinkDown(NodeId peer) KIWI_EXCLUDES(mu_);
  // Resumes batching after it was blocked, and wakes the log thread.
  void Unblock();

  // Fails proposals that have waited too long, and retries the others. While the node is
  // `catching_up` with committed entries, proposals that are in doubt keep waiting, because those
  // entries may reveal their outcome.
  void Tick(bool catching_up) KIWI_EXCLUDES(mu_);
  // Makes Propose fail with `error` (kStorage or kShutdown), or succeed again if it is nullopt.
  // kShutdown is final.
  void SetRefusal(std::optional<ProposalError> error) KIWI_EXCLUDES(mu_);
  // Fails the queued proposals with `error`, and the forwarded ones with kUnknown.
  void FailPending(ProposalError error) KIWI_EXCLUDES(mu_);
  // Fails the queued writes of this node's clients, of the priority `highest` and below, with
  // kShed.
  void Shed(scheduler::Priority highest);
  // Fails the proposals in uncommitted entries with kUnknown, because they may still take effect.
  void AbandonAppended() KIWI_EXCLUDES(mu_);
  // Fails the followers' proposals that wait for memory with kOutOfMemory, unless they fit now.
  void RefuseHeld() KIWI_EXCLUDES(mu_);

 private:
  // Proposals taken from the queue for one entry or message, and not yet tracked.
  struct Draft {
    std::vector<Proposal*> proposals = {};
    size_t bytes = 0;
    int64_t now_ns = 0;
    int64_t limited_ns = 0;  // See ProposalQueue::Taken.
  };

  ProposalQueue::Bulk BulkPolicy() const;
  size_t BatchBytesMax() const;
  bool PrepareToForward(LogIndex commit) KIWI_REQUIRES(mu_);
  Draft TakeDraft(const Core& core, ProposalQueue::Bulk bulk) KIWI_REQUIRES(mu_);
  void Append(Core& core, const Round& round, Draft draft) KIWI_REQUIRES(mu_);
  void Forward(const Round& round, LogIndex commit, Draft draft) KIWI_REQUIRES(mu_);
  void Copy(const Round& round, size_t bytes, FunctionRef<void()> copy) KIWI_REQUIRES(mu_);
  void AdmitRemote(RemoteProposal* proposal, bool may_hold) KIWI_REQUIRES(mu_);
  void RetryHeld(bool may_hold) KIWI_REQUIRES(mu_);
  void Unthrottle();
  std::string Encode(Term term, LogIndex commit,
                     std::span<const SequencedProposal> proposals) const;
  void WaitForLeader() KIWI_REQUIRES(mu_);
  void Requeue(const std::vector<Proposal*>& proposals);
  void Settle(const ProposalTracker::Outcomes& outcomes);
  void FailQueued(ProposalError error) KIWI_REQUIRES(mu_);
  bool IsWorthRetrying(ProposalError refusal) KIWI_REQUIRES(mu_);

  const NodeOptions& options_;
  const Parts parts_;
  const uint64_t run_id_;  // Random id of this process; unrelated to Member::disk_id.
  Peers* peers_ = nullptr;
  ProposalQueue queue_;
  std::atomic<std::optional<ProposalError>> refusal_{std::nullopt};
  std::atomic<bool> leads_{false};
  std::atomic<bool> blocked_{false};  // Batching waits for the next tick, or for Unblock.
  // The priorities whose proposals wait for room in the window.
  std::atomic<scheduler::PrioritySet> throttled_{0};
  std::atomic<bool> resend_due_{false};
  std::atomic<bool> any_held_{false};  // Lets the applier skip mu_ while held_ is empty.
  std::atomic<uint64_t> entries_proposed_{0};
  std::atomic<LogIndex> last_proposed_{0};
  Term applied_term_ = 0;  // Applier only.

  mutable Mutex mu_;
  ProposalTracker tracker_ KIWI_GUARDED_BY(mu_);
  LogWindow window_ KIWI_GUARDED_BY(mu_);
  int64_t wake_at_ns_ KIWI_GUARDED_BY(mu_) =
      0;  // The last timer for LogWindow::Room::held_until_ns.
  // The followers' proposals that wait for memory, oldest first. Their senders' forwarding windows
  // bound them.
  std::vector<RemoteProposal*> held_ KIWI_GUARDED_BY(mu_);
  Random random_ KIWI_GUARDED_BY(mu_);
  // After a refusal with kBehind, nothing is forwarded until the commit index exceeds this.
  std::optional<LogIndex> behind_at_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> leaderless_since_ns_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> leader_disk_failed_since_ns_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
