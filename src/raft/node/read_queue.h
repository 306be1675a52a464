// Decides when a read on this node is linearizable, and holds reads until then. First the leader
// confirms the log index that the reads must see, using its lease or asking a quorum (ReadIndex).
// Then the state machine must apply the log up to that index. One ReadIndex request, called a
// question here, serves all reads that are waiting when it is sent.
//
// The answers also prove how fresh this node's state is (docs/decisions/017): the index in an
// answer covers every write acknowledged before the question was asked. Reads that accept slightly
// stale data rely on this proof. They never rely on a leader's unsolicited messages, because a
// deposed leader does not know what it has missed.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <limits>
#include <optional>
#include <vector>

#include "base/clock.h"
#include "raft/core/core.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "raft/node/read_lease.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// How a read was proven to see all earlier writes.
enum class ReadProof : uint8_t { kLease, kQuorum };

// A read that waits until it may run. The node calls either ReadReady or ReadRefused, once, on any
// thread. The waiter may be destroyed from then on.
class ReadWaiter {
 public:
  virtual ~ReadWaiter() = default;
  // Reports that this node's applied state is fresh enough.
  virtual void ReadReady(ReadProof proof) = 0;
  // Reports that no leader has answered in time, or that this node has not caught up.
  virtual void ReadRefused() = 0;
  // Returns false if the waiter prefers a refusal to a long wait for this node to catch up.
  virtual bool patient() const { return true; }
};

// Holds reads until their index is confirmed and applied. A "question" is one ReadIndex request.
// Guarded by its owner's lock. The size is bounded, because each connection has one read at a time.
// Times are monotonic nanoseconds.
class ReadQueue {
 public:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::min();

  struct Ready {
    ReadWaiter* waiter;
    ReadProof proof;
  };

  void Add(ReadWaiter* waiter, int64_t now_ns) { new_.push_back({waiter, now_ns}); }
  bool empty() const { return new_.empty() && asked_.empty() && confirmed_.empty(); }
  // Asks for a ReadIndex request even if no read is waiting, to advance fresh_ns(). Does nothing
  // while a request is outstanding.
  void Refresh() { refresh_ = asked_.empty(); }
  // Returns true if a ReadIndex request should be sent now: a read or a refresh needs one, and the
  // limit on unanswered requests has not been reached.
  bool WantsToAsk() const {
    return (!new_.empty() && asked_.size() < kQuestionsMax) || (refresh_ && asked_.empty());
  }
  // Assigns all new reads to the ReadIndex request `token`. `now_ns` must be read before the
  // request is sent.
  void Asked(uint64_t token, int64_t now_ns);
  void Answered(uint64_t token, LogIndex index);
  // Notes that the ReadIndex request `token` was lost. Its reads wait for the next request.
  void Dropped(uint64_t token);
  // Confirms all new reads at `index` without a ReadIndex request, because this leader held a lease
  // at `now_ns`.
  void ConfirmNew(LogIndex index, int64_t now_ns);
  void TakeReady(LogIndex applied, std::vector<Ready>* out);
  // Returns a time such that this node has applied every write acknowledged before it, or kNever if
  // no such time is known.
  int64_t fresh_ns() const { return fresh_ns_; }
  // Takes the reads that arrived before `since_ns`, and either have no confirmed index yet or are
  // not patient().
  void TakeLate(int64_t since_ns, std::vector<ReadWaiter*>* out);
  // Takes the reads that arrived before `since_ns`, and still wait for this node to apply their
  // confirmed index.
  void TakeBehind(int64_t since_ns, std::vector<ReadWaiter*>* out);
  void TakeAll(std::vector<ReadWaiter*>* out);

 private:
  static constexpr size_t kQuestionsMax = 4;

  struct Waiting {
    ReadWaiter* waiter;
    int64_t since_ns;
  };
  struct Question {
    uint64_t token;
    int64_t asked_ns;
    std::vector<Waiting> waiting;
  };
  struct Confirmed {
    LogIndex index;
    int64_t asked_ns;
    ReadProof proof;
    std::vector<Waiting> waiting;
  };
  static void TakeLateOf(std::vector<Waiting>* waiting, int64_t since_ns,
                         std::vector<ReadWaiter*>* out);

  std::vector<Waiting> new_;
  std::deque<Question> asked_;
  std::vector<Confirmed> confirmed_;
  bool refresh_ = false;
  int64_t fresh_ns_ = kNever;
};

// Reads whose wait has ended. Call Notify without holding any lock.
struct FinishedReads {
  std::vector<ReadQueue::Ready> ready;
  std::vector<ReadWaiter*> refused;

  void Notify() const;
};

// Connects the ReadQueue to the core. Also publishes the lease in atomics, so that ReadAllowed
// needs no lock, and keeps a follower's ReadLease while its clients read often.
class ReadIndexTracker {
 public:
  // The collaborators must outlive the tracker.
  ReadIndexTracker(const NodeOptions& options, const StateMachine* machine,
                   const AppliedState* applied, Clock* clock)
      : options_(options), machine_(machine), applied_(applied), clock_(clock) {
    SetOptions(options);
  }

  // --- For any thread ---
  // Returns true if a linearizable read may run now, without asking other nodes.
  bool ReadAllowed() const {
    const int64_t until_ns = read_until_ns_.load(std::memory_order_acquire);
    if (until_ns == kAlways) return true;
    return until_ns != 0 && applied_->index() >= commit_index() && clock_->MonotonicNs() < until_ns;
  }
  bool alone() const { return read_until_ns_.load(std::memory_order_acquire) == kAlways; }
  // Returns true if the read mode asks for a leader's lease, and this node has none.
  bool lease_missing() const {
    return mode() == ReadMode::kLease && clock_->MonotonicNs() >= read_until_ns_.load();
  }
  // kRefreshDue means that the state is fresh, but will soon be stale. The caller must then call
  // Refresh.
  enum class Freshness : uint8_t { kStale, kFresh, kRefreshDue };
  // Tells whether this node has applied all writes that were acknowledged more than `staleness_ns`
  // ago.
  Freshness CheckFreshness(int64_t staleness_ns);
  // Tells whether this node's lease, as leader or follower, covers a client's read of `slots` that
  // has already arrived. Frequent calls make the node mark slots, and a follower ask for leases.
  Freshness CheckLease(HashSlots slots);
  const ReadLease& lease() const { return lease_; }
  // Stops asking for leases for good. Returns when this node last asked, if it has.
  std::optional<int64_t> StopLeasing();
  // Returns a commit index that is at least as high as any that this node has sent to a peer.
  LogIndex commit_index() const { return commit_index_.load(std::memory_order_acquire); }
  // Takes NodeOptions::read_mode and follower_leases.
  void SetOptions(const NodeOptions& changed);
  ReadMode mode() const { return mode_.load(); }
  bool follower_leases() const { return follower_leases_.load(std::memory_order_relaxed); }

  // --- For the driver, under the core's lock ---
  void Add(ReadWaiter* waiter) { queue_.Add(waiter, clock_->MonotonicNs()); }
  // Asks for a ReadIndex request even if no read is waiting, so that CheckFreshness keeps
  // succeeding.
  void Refresh() { queue_.Refresh(); }
  bool WantsToAsk() const { return queue_.WantsToAsk(); }
  bool any_waiting() const { return !queue_.empty(); }
  // Asks the core for the index that new reads must see. The core must have received all due ticks,
  // because it measures its lease in ticks.
  void Ask(Core& core);
  // Call before the Ready's messages are sent or its entries are stored.
  void OnReady(const Ready& ready);
  void OnOpened(LogIndex last_index) { lease_.MarkAll(last_index); }
  // Publishes the commit index and the lease. `tick_base_ns` is the monotonic time of tick 0.
  void Publish(const Core& core, int64_t tick_base_ns, bool has_learners);
  void TakeFinished(const Core& core, FinishedReads* finished);
  // Call at each tick. Refuses the reads that have waited too long. `may_catch_up` is false if this
  // node cannot apply new entries.
  void TakeExpired(bool may_catch_up, FinishedReads* finished);
  void TakeAll(FinishedReads* finished) { queue_.TakeAll(&finished->refused); }

 private:
  // Value of read_until_ns_ when this node is the only member. Reads then check neither a lease nor
  // the commit index, because no other node acknowledges writes.
  static constexpr int64_t kAlways = std::numeric_limits<int64_t>::max();
  // Value of read_until_ns_ for a sole voter with learners. Learners reply to clients' writes too,
  // so reads must still wait until the commit index is applied.
  static constexpr int64_t kWhileVotingAlone = kAlways - 1;

  Freshness Fresh(bool refresh_due);
  bool ReadsOften() const;
  bool WantsLease() const;
  bool ScanSlots(const Entry& entry);

  const NodeOptions& options_;
  const StateMachine* const machine_;
  const AppliedState* const applied_;
  Clock* const clock_;
  std::atomic<ReadMode> mode_{ReadMode::kLease};
  std::atomic<bool> follower_leases_{false};
  std::atomic<int64_t> read_until_ns_{0};  // monotonic end of the lease, or 0
  std::atomic<LogIndex> commit_index_{0};
  std::atomic<int64_t> fresh_ns_{ReadQueue::kNever};
  std::atomic<bool> refreshing_{false};  // Limits refreshes to one per tick.
  std::atomic<int> lease_reads_{0};  // Calls of CheckLease in this period, until there are enough.
  std::atomic<bool> leasing_stopped_{false};
  std::atomic<int64_t> lease_asked_ns_{ReadQueue::kNever};
  ReadLease lease_;

  // Guarded by the core's lock.
  ReadQueue queue_;
  std::vector<uint16_t> scanned_slots_;
  int64_t period_end_ns_ = 0;
  bool read_often_ = false;  // in the last period
  bool has_lease_ = false;
  LogIndex lease_barrier_ = 0;  // Reads under the current lease need this index applied.
};

}  // namespace kiwi::raft
