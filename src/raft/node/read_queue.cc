#include "raft/node/read_queue.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "base/thresholds.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// --- ReadQueue ---

void ReadQueue::Asked(uint64_t token, int64_t now_ns) {
  refresh_ = false;
  asked_.push_back({token, now_ns, std::exchange(new_, {})});
}

void ReadQueue::Answered(uint64_t token, LogIndex index) {
  const auto it = std::find_if(asked_.begin(), asked_.end(),
                               [token](const Question& q) { return q.token == token; });
  if (it == asked_.end()) return;
  confirmed_.push_back({index, it->asked_ns, ReadProof::kQuorum, std::move(it->waiting)});
  asked_.erase(it);
}

void ReadQueue::Dropped(uint64_t token) {
  const auto it = std::find_if(asked_.begin(), asked_.end(),
                               [token](const Question& q) { return q.token == token; });
  if (it == asked_.end()) return;
  new_.insert(new_.begin(), it->waiting.begin(), it->waiting.end());
  asked_.erase(it);
}

void ReadQueue::ConfirmNew(LogIndex index, int64_t now_ns) {
  refresh_ = false;
  confirmed_.push_back({index, now_ns, ReadProof::kLease, std::exchange(new_, {})});
}

void ReadQueue::TakeReady(LogIndex applied, std::vector<Ready>* out) {
  std::erase_if(confirmed_, [this, applied, out](const Confirmed& c) {
    if (c.index > applied) return false;
    fresh_ns_ = std::max(fresh_ns_, c.asked_ns);
    for (const Waiting& w : c.waiting) out->push_back({w.waiter, c.proof});
    return true;
  });
}

void ReadQueue::TakeLateOf(std::vector<Waiting>* waiting, int64_t since_ns,
                           std::vector<ReadWaiter*>* out) {
  std::erase_if(*waiting, [since_ns, out](const Waiting& w) {
    if (w.since_ns >= since_ns) return false;
    out->push_back(w.waiter);
    return true;
  });
}

void ReadQueue::TakeLate(int64_t since_ns, std::vector<ReadWaiter*>* out) {
  TakeLateOf(&new_, since_ns, out);
  for (Question& question : asked_) TakeLateOf(&question.waiting, since_ns, out);
  for (Confirmed& confirmed : confirmed_) {
    std::erase_if(confirmed.waiting, [since_ns, out](const Waiting& w) {
      if (w.since_ns >= since_ns || w.waiter->patient()) return false;
      out->push_back(w.waiter);
      return true;
    });
  }
}

void ReadQueue::TakeBehind(int64_t since_ns, std::vector<ReadWaiter*>* out) {
  for (Confirmed& confirmed : confirmed_) TakeLateOf(&confirmed.waiting, since_ns, out);
  std::erase_if(confirmed_, [since_ns](const Confirmed& c) {
    return c.waiting.empty() && c.asked_ns < since_ns;
  });
}

void ReadQueue::TakeAll(std::vector<ReadWaiter*>* out) {
  TakeLate(std::numeric_limits<int64_t>::max(), out);
  TakeBehind(std::numeric_limits<int64_t>::max(), out);
}

// --- ReadIndexTracker ---

namespace {

// Once a read's index is confirmed, the read waits up to kCatchUpFactor * leader_wait_ms for this
// node to apply that index.
constexpr int64_t kCatchUpFactor = 20;
// A lease costs every write a little, so a follower asks for one only at 100 reads a second.
constexpr int64_t kReadPeriodNs = 200 * kNsPerMs;
constexpr int kReadsForLease = 20;
constexpr int64_t kRenewBeforeEndNs = kReadLeaseMsMax * kNsPerMs / 2;

}  // namespace

void FinishedReads::Notify() const {
  for (const ReadQueue::Ready& read : ready) read.waiter->ReadReady(read.proof);
  for (ReadWaiter* const waiter : refused) waiter->ReadRefused();
}

// Requests a refresh once the last confirmation is older than half of `staleness_ns`, so that
// readers rarely wait.
ReadIndexTracker::Freshness ReadIndexTracker::CheckFreshness(int64_t staleness_ns) {
  const int64_t fresh_ns = fresh_ns_.load(std::memory_order_acquire);
  if (fresh_ns == ReadQueue::kNever) return Freshness::kStale;
  const int64_t age_ns = clock_->MonotonicNs() - fresh_ns;
  if (age_ns > staleness_ns) return Freshness::kStale;
  return Fresh(/*refresh_due=*/age_ns > staleness_ns / 2);
}

// Only one of the readers that find a refresh due is told so.
ReadIndexTracker::Freshness ReadIndexTracker::Fresh(bool refresh_due) {
  const bool refresh =
      refresh_due && !refreshing_.load(std::memory_order_relaxed) && !refreshing_.exchange(true);
  return refresh ? Freshness::kRefreshDue : Freshness::kFresh;
}

ReadIndexTracker::Freshness ReadIndexTracker::CheckLease(HashSlots slots) {
  const int64_t leader_end_ns = read_until_ns_.load(std::memory_order_acquire);
  const bool leads = leader_end_ns != 0;
  if (!leads && !follower_leases()) return Freshness::kStale;
  if (lease_reads_.load(std::memory_order_relaxed) < kReadsForLease)
    lease_reads_.fetch_add(1, std::memory_order_relaxed);
  const int64_t end_ns = leads ? leader_end_ns : lease_.end_ns();
  if (end_ns == 0 || !lease_.Unmarked(slots, applied_->index())) return Freshness::kStale;
  const int64_t now_ns = clock_->MonotonicNs();
  if (now_ns >= end_ns) return Freshness::kStale;
  return Fresh(/*refresh_due=*/!leads && end_ns - now_ns < kRenewBeforeEndNs);
}

bool ReadIndexTracker::ReadsOften() const {
  return read_often_ || lease_reads_.load(std::memory_order_relaxed) >= kReadsForLease;
}

bool ReadIndexTracker::WantsLease() const {
  return follower_leases() && !leasing_stopped_.load() && ReadsOften();
}

std::optional<int64_t> ReadIndexTracker::StopLeasing() {
  leasing_stopped_ = true;
  const int64_t asked_ns = lease_asked_ns_.load();
  return asked_ns == ReadQueue::kNever ? std::nullopt : std::optional(asked_ns);
}

void ReadIndexTracker::SetOptions(const NodeOptions& changed) {
  mode_ = changed.read_mode;
  follower_leases_ = changed.follower_leases && changed.read_mode == ReadMode::kLease;
}

void ReadIndexTracker::Ask(Core& core) {
  const int64_t now_ns = clock_->MonotonicNs();
  if (mode_.load() == ReadMode::kLease && core.LeaseReadAllowed())
    return queue_.ConfirmNew(core.commit_index(), now_ns);
  const bool wants_lease = WantsLease() && core.MayHoldLease();
  const Result<uint64_t> token = core.ReadIndex(wants_lease);
  if (!token.ok()) return;
  queue_.Asked(*token, now_ns);
  if (!wants_lease) return;
  // A log in memory acknowledges at once.
  core.SetReceipts(options_.log_on_disk);
  lease_.OnAsked(*token, now_ns);
  lease_asked_ns_ = now_ns;
}

// Fills scanned_slots_ with the slots of all keys in the entry. Returns false if some are unknown,
// or if the entry is too large to scan under the core's lock.
bool ReadIndexTracker::ScanSlots(const Entry& entry) {
  std::string_view in = entry.bytes();
  Envelope envelope;
  if (in.size() > kMaxBytesOnLoop || !ReadEnvelope(&in, &envelope).ok()) return false;
  RecordReader reader;
  scanned_slots_.clear();
  const auto add = [this](const CommandRecord& command) {
    return machine_->FindSlots(command.args, &scanned_slots_) &&
           scanned_slots_.size() <= kMaxKeysAtOnce;
  };
  while (reader.Next(&in)) {
    if (reader.kind() == RecordKind::kCommand && !add(reader.command())) return false;
    if (reader.kind() != RecordKind::kTransaction) continue;
    const TransactionRecord& transaction = reader.transaction();
    for (size_t i = 0; i < transaction.command_count; ++i) {
      if (!add(transaction.commands[i])) return false;
    }
  }
  return reader.status().ok() && !scanned_slots_.empty();
}

void ReadIndexTracker::OnReady(const Ready& ready) {
  if (ready.snapshot) lease_.MarkAll(ready.snapshot->index);
  for (const Entry& entry : ready.entries) {
    const Envelope envelope = EnvelopeOf(entry);
    // An entry with kEveryStripe may change more than the keys that it names.
    if (envelope.stripes != kEveryStripe && ReadsOften() && ScanSlots(entry)) {
      lease_.Mark(entry.index, /*stripes=*/0, envelope.time, scanned_slots_);
    } else {
      lease_.Mark(entry.index, envelope.stripes, envelope.time);
    }
  }
  if (ready.read_states.empty() && ready.read_tokens_dropped.empty()) return;
  lease_.OnAnswers(ready, clock_->MonotonicNs());
  for (const ReadState& state : ready.read_states) queue_.Answered(state.token, state.index);
  for (const uint64_t token : ready.read_tokens_dropped) queue_.Dropped(token);
}

void ReadIndexTracker::Publish(const Core& core, int64_t tick_base_ns, bool has_learners) {
  commit_index_.store(core.commit_index(), std::memory_order_release);
  lease_.Update(core, applied_->index());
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
      // Convert the tick to monotonic time, so that the lease ends on time even if the tick thread
      // runs late.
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
  // A core that cannot read its log hands out no more entries, so refuse the reads that wait for
  // entries to be applied.
  if (!core.error().ok())
    queue_.TakeBehind(std::numeric_limits<int64_t>::max(), &finished->refused);
}

void ReadIndexTracker::TakeExpired(bool may_catch_up, FinishedReads* finished) {
  refreshing_ = false;
  const int64_t now_ns = clock_->MonotonicNs();
  if (now_ns >= period_end_ns_) {
    period_end_ns_ = now_ns + kReadPeriodNs;
    read_often_ = lease_reads_.exchange(0) >= kReadsForLease;
  }
  queue_.TakeLate(now_ns - options_.leader_wait_ns(), &finished->refused);
  queue_.TakeBehind(now_ns - (may_catch_up ? kCatchUpFactor : 1) * options_.leader_wait_ns(),
                    &finished->refused);
}

}  // namespace kiwi::raft
