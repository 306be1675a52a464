#include "raft/node/read_index_tracker.h"

namespace kiwi::raft {
namespace {

// Once a read knows its index, it waits this many leader timeouts for the node to apply it.
constexpr int64_t kCatchUpFactor = 20;

}  // namespace

void FinishedReads::Notify() const {
  for (const ReadQueue::Ready& read : ready) read.waiter->ReadReady(read.proof);
  for (ReadWaiter* const waiter : refused) waiter->ReadRefused();
}

// The proof is renewed at half of the bound, so that readers rarely wait for it.
ReadIndexTracker::Freshness ReadIndexTracker::CheckFreshness(int64_t staleness_ns) {
  const int64_t fresh_ns = fresh_ns_.load(std::memory_order_acquire);
  if (fresh_ns == ReadQueue::kNever) return Freshness::kStale;
  const int64_t age_ns = clock_->MonotonicNs() - fresh_ns;
  if (age_ns > staleness_ns) return Freshness::kStale;
  const bool refresh = age_ns > staleness_ns / 2 && !refreshing_.load(std::memory_order_relaxed) &&
                       !refreshing_.exchange(true);
  return refresh ? Freshness::kRefreshDue : Freshness::kFresh;
}

void ReadIndexTracker::Ask(Core& core) {
  const int64_t now_ns = clock_->MonotonicNs();
  if (mode_.load() == ReadMode::kLease && core.LeaseReadAllowed()) {
    queue_.ConfirmNew(core.commit_index(), now_ns);
  } else if (const Result<uint64_t> token = core.ReadIndex(); token.ok()) {
    queue_.Asked(*token, now_ns);
  }
}

void ReadIndexTracker::OnAnswers(const Ready& ready) {
  for (const ReadState& state : ready.read_states) queue_.Answered(state.token, state.index);
  for (const uint64_t token : ready.read_tokens_dropped) queue_.Dropped(token);
}

void ReadIndexTracker::Publish(const Core& core, int64_t tick_base_ns, bool has_learners) {
  commit_index_.store(core.commit_index(), std::memory_order_release);
  const uint64_t end_tick = core.LeaseEndTick();
  const bool has_lease =
      end_tick == kNoLimit || (end_tick != 0 && mode_.load() == ReadMode::kLease);
  if (has_lease && !has_lease_) lease_barrier_ = core.commit_index();
  has_lease_ = has_lease;

  int64_t until_ns = 0;
  if (has_lease && applied_->index() >= lease_barrier_) {
    if (end_tick == kNoLimit) {
      until_ns = has_learners ? kWhileVotingAlone : kAlways;
    } else {
      // No tick is counted before its time, so the lease cannot end later than this.
      until_ns = tick_base_ns + static_cast<int64_t>(end_tick) * options_.tick_ns();
    }
  }
  read_until_ns_.store(until_ns, std::memory_order_release);
}

void ReadIndexTracker::TakeFinished(const Core& core, FinishedReads* finished) {
  if (queue_.empty()) return;
  queue_.TakeReady(applied_->index(), &finished->ready);
  if (fresh_ns_.load(std::memory_order_relaxed) != queue_.fresh_ns()) {
    fresh_ns_.store(queue_.fresh_ns(), std::memory_order_release);
    refreshing_ = false;
  }
  // A core that cannot read its log hands out no more entries.
  if (!core.error().ok())
    queue_.TakeBehind(std::numeric_limits<int64_t>::max(), &finished->refused);
}

void ReadIndexTracker::TakeExpired(bool may_catch_up, FinishedReads* finished) {
  refreshing_ = false;
  if (queue_.empty()) return;
  const int64_t now_ns = clock_->MonotonicNs();
  queue_.TakeLate(now_ns - options_.leader_wait_ns(), &finished->refused);
  queue_.TakeBehind(now_ns - (may_catch_up ? kCatchUpFactor : 1) * options_.leader_wait_ns(),
                    &finished->refused);
}

}  // namespace kiwi::raft
