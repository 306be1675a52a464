#pragma once

#include <atomic>
#include <cstdint>
#include <limits>
#include <vector>

#include "base/clock.h"
#include "raft/core/core.h"
#include "raft/node/applied_state.h"
#include "raft/node/node_options.h"
#include "raft/node/read_queue.h"

namespace kiwi::raft {

// Reads whose wait has ended. Call Notify without holding any lock.
struct FinishedReads {
  std::vector<ReadQueue::Ready> ready;
  std::vector<ReadWaiter*> refused;

  void Notify() const;
};

class ReadIndexTracker {
 public:
  // The collaborators must outlive the tracker.
  ReadIndexTracker(const NodeOptions& options, const AppliedState* applied, Clock* clock)
      : options_(options), applied_(applied), clock_(clock), mode_(options.read_mode) {}

  // --- For any thread ---
  // Returns true if a linearizable read may run now, without asking other nodes.
  bool ReadAllowed() const {
    const int64_t until_ns = read_until_ns_.load(std::memory_order_acquire);
    if (until_ns == kAlways) return true;
    return until_ns != 0 && applied_->index() >= commit_index() && clock_->MonotonicNs() < until_ns;
  }
  // kRefreshDue means fresh, and obliges the caller to call Refresh.
  enum class Freshness : uint8_t { kStale, kFresh, kRefreshDue };
  // Tells whether this node has applied all writes that were acknowledged more than `staleness_ns` ago.
  Freshness CheckFreshness(int64_t staleness_ns);
  // Returns a commit index at least as high as any that this node has sent to another.
  LogIndex commit_index() const { return commit_index_.load(std::memory_order_acquire); }
  void SetMode(ReadMode mode) { mode_.store(mode); }
  ReadMode mode() const { return mode_.load(); }

  // --- For the driver, under the core's lock ---
  void Add(ReadWaiter* waiter) { queue_.Add(waiter, clock_->MonotonicNs()); }
  // Renews the proof of freshness even if no read is waiting.
  void Refresh() { queue_.Refresh(); }
  bool WantsToAsk() const { return queue_.WantsToAsk(); }
  // Asks the core for the index that new reads must see. All due ticks must have been passed.
  void Ask(Core& core);
  void OnAnswers(const Ready& ready);
  // Publishes the commit index and the lease. `tick_base_ns` is the monotonic time of tick 0.
  void Publish(const Core& core, int64_t tick_base_ns, bool has_learners);
  void TakeFinished(const Core& core, FinishedReads* finished);
  // Refuses the reads that have waited too long. `may_catch_up` is false if this node cannot apply new entries.
  void TakeExpired(bool may_catch_up, FinishedReads* finished);
  void TakeAll(FinishedReads* finished) { queue_.TakeAll(&finished->refused); }

 private:
  // A sole member needs neither a lease nor the commit index, because no other node acknowledges
  // writes.
  static constexpr int64_t kAlways = std::numeric_limits<int64_t>::max();
  // A sole voter needs no lease, but its learners acknowledge writes too.
  static constexpr int64_t kWhileVotingAlone = kAlways - 1;

  const NodeOptions& options_;
  const AppliedState* const applied_;
  Clock* const clock_;
  std::atomic<ReadMode> mode_;
  std::atomic<int64_t> read_until_ns_{
      0};  // monotonic end of the lease, or 0
  std::atomic<LogIndex> commit_index_{0};
  std::atomic<int64_t> fresh_ns_{ReadQueue::kNever};
  std::atomic<bool> refreshing_{false};  // Limits refreshes to one per tick.

  // Guarded by the core's lock.
  ReadQueue queue_;
  bool has_lease_ = false;
  LogIndex lease_barrier_ = 0;  // Reads under the current lease need this index applied.
};

}  // namespace kiwi::raft
