#include "raft/node/proposer.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/trace.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {
namespace {

constexpr size_t kEnvelopeBytesMax = 48;
static_assert(kProposalBytesMax + kProposalOverhead + kEnvelopeBytesMax <= kEntryBytesMax);
// Copies of at least this size run without the core's lock and mu_.
constexpr size_t kLargeCopyBytes = 256 << 10;

void FailAll(const std::vector<Proposal*>& proposals, ProposalError error) {
  for (Proposal* const proposal : proposals) proposal->Failed(error);
}

}  // namespace

Proposer::Proposer(const NodeOptions& options, const Parts& parts)
    : options_(options),
      parts_(parts),
      run_id_(Random(options.core.random_seed).Next()),
      tracker_(options.core.id),
      random_(options.core.random_seed) {}

void Proposer::Propose(Proposal* proposal) {
  if (const std::optional<ProposalError> refusal = refusal_.load())
    return proposal->Failed(*refusal);
  if (proposal->record_bytes() > kProposalBytesMax)
    return proposal->Failed(ProposalError::kTooLarge);
  if (!queue_.Push(proposal)) proposal->Failed(ProposalError::kShutdown);
}

bool Proposer::HasWork() const {
  return (queue_.Has(BulkPolicy(), throttled_.load()) || resend_due_.load()) &&
         !parts_.checkpoints->log_full() && BatchBytesMax() > 0 && !blocked_.load();
}

// Returns the size limit of the next batch. A leader lowers it while a checkpoint falls behind the
// log's growth.
size_t Proposer::BatchBytesMax() const {
  if (!leads_.load()) return options_.max_entry_bytes;
  return std::min<uint64_t>(options_.max_entry_bytes, parts_.checkpoints->AppendBudget());
}

// Bulk proposals are not held back after a failed checkpoint, because they would wait for a log
// that is not going to shrink.
bool Proposer::holds_bulk() const {
  return leads_.load() && parts_.checkpoints->log_crowded() && !parts_.checkpoints->failed();
}

ProposalQueue::Bulk Proposer::BulkPolicy() const {
  return holds_bulk() ? ProposalQueue::Bulk::kLeave : ProposalQueue::Bulk::kTake;
}

size_t Proposer::forwarded_bytes() const {
  MutexLock lock(mu_);
  return tracker_.forwarded_bytes();
}

size_t Proposer::CountAppended() const {
  MutexLock lock(mu_);
  return tracker_.CountAppended();
}

bool Proposer::AnyWaiting() const {
  MutexLock lock(mu_);
  return queue_.Has(BulkPolicy()) || tracker_.forwarded_bytes() != 0 ||
         tracker_.CountAppended() != 0;
}

// --- Batching ---

bool Proposer::Batch(Core& core, const Round& round) {
  // Whatever else needs a batch wakes the log thread.
  if (round.inline_caller && queue_.empty() && !resend_due_.load()) return true;
  MutexLock lock(mu_);
  resend_due_.store(false, std::memory_order_relaxed);
  if (const std::optional<ProposalError> refusal = refusal_.load()) {
    FailQueued(*refusal);
    return true;
  }
  if (parts_.checkpoints->log_full()) {
    if (parts_.checkpoints->failed()) FailQueued(ProposalError::kStorage);
    return true;
  }
  if (BatchBytesMax() == 0) return true;
  if (tracker_.leads() && !round.may_append) {
    blocked_ = true;
    return true;
  }
  if (!tracker_.leads() && !PrepareToForward(core.commit_index())) return true;

  Draft draft = TakeDraft(core, round.inline_caller ? ProposalQueue::Bulk::kLeave : BulkPolicy());
  if (draft.proposals.empty())
    return !round.inline_caller || !queue_.Has(BulkPolicy(), throttled_.load());
  if ((round.inline_caller && draft.bytes >= kInlineWriteBytesMax) ||
      (!round.owns_log && draft.bytes >= kLargeCopyBytes)) {
    Requeue(draft.proposals);
    return false;
  }
  tracker_.leads() ? Append(core, round, std::move(draft))
                   : Forward(round, core.commit_index(), std::move(draft));
  return true;
}

// Resends forwarded proposals that may have been lost. Returns false if no new proposal may be
// forwarded now.
bool Proposer::PrepareToForward(LogIndex commit) {
  // Refuse proposals that other nodes forwarded while this node was the leader. Those nodes retry
  // them with the new leader.
  std::vector<Proposal*> remote;
  queue_.TakeRemote(&remote);
  FailAll(remote, ProposalError::kNotLeader);

  if (tracker_.leader() == kNoNode || peers_ == nullptr || (behind_at_ && commit <= *behind_at_)) {
    WaitForLeader();
    return false;
  }
  if (tracker_.must_resend()) {
    // Encode without releasing mu_, because the applier could otherwise finish and free these
    // proposals.
    const std::vector<SequencedProposal> open = tracker_.ProposalsToResend();
    if (!open.empty() &&
        !peers_->Forward(tracker_.leader(), Encode(tracker_.term(), commit, open)).ok()) {
      WaitForLeader();
      return false;
    }
    tracker_.OnResent(open);
  }
  if (tracker_.forwarded_bytes() <= options_.forward_window_bytes) return true;
  // Stop the no-leader timeout: the proposals are now waiting for room in the forwarding window,
  // not for a leader.
  leaderless_since_ns_.reset();
  blocked_ = true;
  return false;
}

Proposer::Draft Proposer::TakeDraft(const Core& core, ProposalQueue::Bulk bulk) {
  LogWindow::Room room;
  const int64_t now_ns = parts_.clock->MonotonicNs();
  if (tracker_.leads()) {
    // Set throttled_ before reading the applied index. If the applier advances in between, it then
    // clears the set and wakes the log thread.
    throttled_ = scheduler::kBelowNormal;
    room = window_.RoomAt(parts_.applied->index(), now_ns);
  }
  Draft draft{.now_ns = now_ns};
  const ProposalQueue::Taken taken = queue_.Take(BatchBytesMax(), bulk, &draft.proposals, room);
  scheduler::PrioritySet unchanged = scheduler::kBelowNormal;
  throttled_.compare_exchange_strong(unchanged, taken.blocked);
  if (!tracker_.leads()) throttled_ = 0;
  if (taken.high_client) window_.OnHighWrite(now_ns);
  if ((taken.blocked & room.held) != 0 &&
      std::exchange(wake_at_ns_, room.held_until_ns) != room.held_until_ns) {
    parts_.runtime->In(runtime::Duration(room.held_until_ns - now_ns), [this] {
      MutexLock lock(mu_);
      wake_at_ns_ = 0;  // A draft that is still held needs another timer.
      Unthrottle();
    });
  }
  draft.limited_ns = taken.limited_ns;

  size_t kept = 0;
  for (Proposal* const proposal : draft.proposals) {
    if (!tracker_.MayAppend(*proposal)) {
      proposal->Failed(ProposalError::kNotLeader);
      continue;
    }
    // The sender would never learn the result, such as the element that a pop has taken.
    if (const auto [sender, commit] = proposal->remote_sender();
        sender != kNoNode && core.NeedsSnapshot(sender, commit)) {
      proposal->Failed(ProposalError::kBehind);
      continue;
    }
    draft.bytes += proposal->origin_record().size() + proposal->record_bytes();
    draft.proposals[kept++] = proposal;
  }
  draft.proposals.resize(kept);
  return draft;
}

void Proposer::Append(Core& core, const Round& round, Draft draft) {
  // The core refuses proposals while too much data is uncommitted, and during a leadership
  // transfer.
  if (const Status status = core.CanPropose(kEnvelopeBytesMax + draft.bytes); !status.ok()) {
    Requeue(draft.proposals);
    if (status.code() == StatusCode::kNotLeader) return WaitForLeader();
    // With peers, pause batching until the next tick. Without peers there is no need to pause,
    // because the next log write commits entries and so makes room.
    blocked_ = peers_ != nullptr;
    return;
  }

  AppendedEntry entry{.term = core.term(), .proposals = std::move(draft.proposals)};
  Envelope envelope{.feature_level = parts_.applied->feature_level(),
                    .time = parts_.entry_clock->Stamp(),
                    .seed = random_.Next(),
                    .stripes = 0};
  bool locks_all = false;
  for (Proposal* const proposal : entry.proposals) {
    entry.slow = entry.slow || proposal->slow();
    locks_all = locks_all || proposal->stripes() == kEveryStripe;
    envelope.stripes |= proposal->stripes();
    entry.timed = entry.timed || proposal->log_times() != nullptr;
    if (const EntryTrace trace = proposal->trace(); !trace.id.empty()) [[unlikely]] {
      envelope.traces.push_back(
          {.node = trace.node == kNoNode ? core.id() : trace.node, .id = trace.id});
    }
  }
  // A script locks every stripe. One that is usually fast may still run for seconds, which must not
  // stall a loop that replicates.
  envelope.fast = !entry.slow && !locks_all;
  if (!core.votes_alone()) entry.slow = !envelope.fast;
  auto payload = std::make_shared<std::string>();
  const size_t record_bytes = options_.log_records ? draft.bytes : 0;
  Copy(round, record_bytes, [&] {
    payload->reserve(kEnvelopeBytesMax + record_bytes);
    AppendEnvelope(envelope, payload.get());
    if (!options_.log_records) return;
    for (const Proposal* const proposal : entry.proposals) {
      payload->append(proposal->origin_record());
      proposal->AppendRecords(payload.get());
    }
  });

  // Copy may have released the locks, so check that the term is unchanged. The entry's timestamp
  // and its forwarded proposals are valid only in the term in which the entry was built.
  Result<ProposeResult> proposed = Status(StatusCode::kNotLeader, "the term is over");
  if (core.term() == entry.term) proposed = core.Propose(std::move(payload));
  if (!proposed.ok()) {
    Requeue(entry.proposals);
    blocked_ = peers_ != nullptr;
    return;
  }
  entry.index = proposed->index;
  entry.times.proposed = Ticks::Now();
  for (const EntryTrace& trace : envelope.traces) {
    KIWI_TRACE(trace.id, "write proposed index={} term={}", entry.index, entry.term);
  }
  leaderless_since_ns_.reset();
  window_.OnAppended(entry.index, draft.limited_ns, draft.now_ns);
  last_proposed_.store(entry.index, std::memory_order_relaxed);
  tracker_.OnAppended(std::move(entry));
  entries_proposed_.fetch_add(1, std::memory_order_relaxed);
}

void Proposer::Forward(const Round& round, LogIndex commit, Draft draft) {
  const Term term = tracker_.term();
  const NodeId leader = tracker_.leader();
  const std::vector<SequencedProposal> numbered = tracker_.AssignSequences(draft.proposals);
  std::string message;
  Copy(round, draft.bytes, [&] { message = Encode(term, commit, numbered); });

  const bool unchanged =
      tracker_.term() == term && tracker_.leader() == leader && !tracker_.must_resend();
  if (!unchanged || !peers_->Forward(leader, std::move(message)).ok()) {
    Requeue(draft.proposals);
    return WaitForLeader();
  }
  for (Proposal* const proposal : draft.proposals) {
    if (LogTimes* const times = proposal->log_times()) *times = {.proposed = Ticks::Now()};
    if (const EntryTrace trace = proposal->trace(); !trace.id.empty()) [[unlikely]] {
      KIWI_TRACE(trace.id, "forwarding the write to the leader to={}", leader);
    }
  }
  leaderless_since_ns_.reset();
  tracker_.OnForwarded(numbered, commit);
}

// Runs `copy`. If `bytes` is large, releases mu_ and the core's lock during the copy, so the caller
// must check the term again afterwards.
void Proposer::Copy(const Round& round, size_t bytes, FunctionRef<void()> copy) {
  if (bytes < kLargeCopyBytes) return copy();
  mu_.Unlock();
  round.unlocked(copy);
  mu_.Lock();
}

void Proposer::WaitForLeader() {
  if (queue_.empty()) return leaderless_since_ns_.reset();
  blocked_ = true;
  if (!leaderless_since_ns_) leaderless_since_ns_ = parts_.clock->MonotonicNs();
}

void Proposer::Requeue(const std::vector<Proposal*>& proposals) {
  if (!queue_.PushFront(proposals)) FailAll(proposals, ProposalError::kShutdown);
}

std::string Proposer::Encode(Term term, LogIndex commit,
                             std::span<const SequencedProposal> proposals) const {
  return EncodeForward(run_id_, term, commit, proposals,
                       /*with_costs=*/parts_.applied->feature_level() >= kFlowFeatureLevel);
}

void Proposer::Unthrottle() {
  if (throttled_.exchange(0) != 0) parts_.writer->Wake();
}

void Proposer::OnApplyLag(NodeId voter, uint64_t lag_ms, size_t voters, int64_t now_ns) {
  MutexLock lock(mu_);
  window_.OnApplyLag(voter, static_cast<int64_t>(lag_ms) * kNsPerMs, voters, now_ns);
  if (now_ns < wake_at_ns_) Unthrottle();
}

void Proposer::Unblock() {
  blocked_ = false;
  parts_.writer->Wake();
}

// --- Outcomes ---

void Proposer::OnLeaderChanged(Term term, NodeId leader) {
  MutexLock lock(mu_);
  tracker_.OnLeaderChanged(term, leader, parts_.clock->MonotonicNs());
  leads_ = tracker_.leads();
  window_.Clear();
  throttled_ = 0;
  behind_at_.reset();
  leader_disk_failed_since_ns_.reset();
  if (leader == kNoNode) return;
  leaderless_since_ns_.reset();
  Unblock();
}

std::optional<AppendedEntry> Proposer::OnCommitted(const Entry& entry) {
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  std::optional<AppendedEntry> own = tracker_.OnCommitted(entry.term, entry.index, &outcomes);
  Settle(outcomes);
  if (!own) return own;
  own->times.committed = Ticks::Now();
  window_.OnCommitted(static_cast<int64_t>(Ticks::ToNs(own->times.proposed, own->times.committed)),
                      parts_.clock->MonotonicNs());
  if (!own->timed) return own;
  for (Proposal* const proposal : own->proposals) {
    if (LogTimes* const times = proposal->log_times()) *times = own->times;
  }
  return own;
}

void Proposer::OnSynced(LogIndex index) {
  MutexLock lock(mu_);
  tracker_.OnSynced(index, Ticks::Now());
}

void Proposer::OnSnapshotAccepted(LogIndex index) {
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  tracker_.OnSnapshotAccepted(index, &outcomes);
  Settle(outcomes);
}

Proposal* Proposer::TakeForwarded(uint64_t run_id, uint64_t sequence) {
  if (run_id != run_id_) return nullptr;
  MutexLock lock(mu_);
  leader_disk_failed_since_ns_.reset();
  return tracker_.OnApplying(sequence);
}

void Proposer::OnApplied(Term term) {
  Unthrottle();
  if (any_held_.load(std::memory_order_relaxed)) [[unlikely]] {
    MutexLock lock(mu_);
    RetryHeld(/*may_hold=*/true);
  }
  if (std::exchange(applied_term_, term) == term) return;
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  tracker_.OnApplied(term, &outcomes);
  Settle(outcomes);
  // Resume batching. A late refusal from the former leader may have blocked it even though the new
  // leader was already known.
  Unblock();
}

void Proposer::OnInstallingSnapshot(const SnapshotMeta& meta) {
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  tracker_.OnInstallingSnapshot(meta.term, meta.index, &outcomes);
  Settle(outcomes);
}

void Proposer::Settle(const ProposalTracker::Outcomes& outcomes) {
  FailAll(outcomes.unknown, ProposalError::kUnknown);
  if (outcomes.lost.empty()) return;
  std::vector<Proposal*> retried;
  for (Proposal* const proposal : outcomes.lost) {
    proposal->WantsRetry() ? retried.push_back(proposal)
                           : proposal->Failed(ProposalError::kNotLeader);
  }
  Requeue(retried);
  parts_.writer->Wake();
}

// --- Forwarded writes ---

void Proposer::OnForward(NodeId from, std::string message) {
  const auto shared = std::make_shared<const std::string>(std::move(message));
  const auto answer = [this](NodeId origin, std::string bytes) {
    peers_->AnswerForward(origin, std::move(bytes));
  };
  const auto check = [this](const RecordReader& record) {
    return parts_.machine->CheckForwarded(record, parts_.applied->feature_level());
  };
  const Result<std::vector<RemoteProposal*>> decoded =
      RemoteProposal::Decode(from, shared, answer, check);
  if (!decoded.ok()) {
    KIWI_LOG(kWarn, "refused forwarded writes that cannot be decoded peer={} error=\"{}\"", from,
             decoded.status().ToString());
    return answer(from, RemoteProposal::RefusalOf(*shared));
  }

  const bool bulk = std::ranges::any_of(*decoded, &RemoteProposal::bulk);
  MutexLock lock(mu_);
  for (RemoteProposal* const proposal : *decoded) {
    if (const EntryTrace trace = proposal->trace(); !trace.id.empty()) [[unlikely]] {
      KIWI_TRACE(trace.id, "received a forwarded write from={}", from);
    }
    const ProposalTracker::Verdict verdict =
        tracker_.OnReceived(proposal->origin(), proposal->remote_term());
    if (verdict == ProposalTracker::Verdict::kDuplicate) {
      proposal->Release();
    } else if (verdict == ProposalTracker::Verdict::kNotLeader) {
      proposal->Failed(ProposalError::kNotLeader);
    } else if (!proposal->validity().ok()) {
      KIWI_LOG(kWarn, "refused an invalid forwarded write peer={} error=\"{}\"", from,
               proposal->validity().message());
      proposal->Failed(ProposalError::kRefused);
    } else {
      AdmitRemote(proposal, /*may_hold=*/true);
    }
  }
  if (bulk) parts_.writer->Wake();
}

void Proposer::AdmitRemote(RemoteProposal* proposal, bool may_hold) {
  // The sender may have applied an entry that makes room, such as a DEL or a higher maxmemory.
  const bool trails_sender = parts_.applied->index() < proposal->remote_sender().second;
  if (refusal_.load() || proposal->ReserveMemory(parts_.machine)) return Propose(proposal);
  if (!trails_sender && (!may_hold || !parts_.machine->FreesMemory()))
    return proposal->Failed(ProposalError::kOutOfMemory);
  held_.push_back(proposal);
  any_held_ = true;
}

void Proposer::RetryHeld(bool may_hold) {
  if (!any_held_.exchange(false)) return;
  for (RemoteProposal* const proposal : std::exchange(held_, {})) {
    tracker_.leads() ? AdmitRemote(proposal, may_hold)
                     : proposal->Failed(ProposalError::kNotLeader);
  }
  parts_.writer->Wake();
}

void Proposer::RefuseHeld() {
  MutexLock lock(mu_);
  RetryHeld(/*may_hold=*/false);
}

void Proposer::OnForwardAnswer(std::string_view answer) {
  const ForwardAnswer decoded = DecodeForwardAnswer(answer, run_id_);
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  for (const auto& [sequence, error] : decoded.refusals) {
    if (error == ProposalError::kBehind)
      behind_at_ = std::max(behind_at_, tracker_.CommitAt(sequence));
    Proposal* const proposal = tracker_.OnRefused(sequence, error);
    if (proposal == nullptr) continue;
    IsWorthRetrying(error) ? outcomes.lost.push_back(proposal) : proposal->Failed(error);
  }
  if (decoded.incomplete) tracker_.OnAnswerLost(parts_.clock->MonotonicNs());
  if (outcomes.lost.empty()) return;
  Settle(outcomes);
  WaitForLeader();
}

// Returns true if a later attempt is likely to succeed.
bool Proposer::IsWorthRetrying(ProposalError refusal) {
  if (refusal != ProposalError::kStorage) {
    return refusal == ProposalError::kNotLeader || refusal == ProposalError::kShutdown ||
           refusal == ProposalError::kBehind;
  }
  // A leader whose disk has failed normally transfers the leadership, so retry. Give up after
  // leader_wait_ns, because the disks of all nodes may have failed.
  const int64_t now_ns = parts_.clock->MonotonicNs();
  if (!leader_disk_failed_since_ns_) leader_disk_failed_since_ns_ = now_ns;
  return now_ns - *leader_disk_failed_since_ns_ < options_.leader_wait_ns();
}

void Proposer::OnLinkDown(NodeId peer) {
  MutexLock lock(mu_);
  tracker_.OnLinkDown(peer, parts_.clock->MonotonicNs());
}

// --- Giving up ---

void Proposer::Tick(bool catching_up) {
  MutexLock lock(mu_);
  const int64_t now_ns = parts_.clock->MonotonicNs();
  ProposalTracker::Outcomes outcomes;
  if (!catching_up) tracker_.AbandonInDoubtSince(now_ns - options_.outcome_wait_ns(), &outcomes);
  Settle(outcomes);
  if (leaderless_since_ns_ && now_ns - *leaderless_since_ns_ > options_.leader_wait_ns()) {
    FailQueued(ProposalError::kNotLeader);
  }
  RetryHeld(/*may_hold=*/true);
  resend_due_ = tracker_.must_resend();
  if (blocked_.load() || resend_due_.load()) Unblock();
}

void Proposer::SetRefusal(std::optional<ProposalError> error) {
  MutexLock lock(mu_);
  if (refusal_.load() != ProposalError::kShutdown) refusal_ = error;
  if (error == ProposalError::kShutdown) queue_.Close();
}

void Proposer::FailPending(ProposalError error) {
  MutexLock lock(mu_);
  FailQueued(error);
  ProposalTracker::Outcomes outcomes;
  tracker_.AbandonForwarded(&outcomes);
  Settle(outcomes);
}

void Proposer::Shed(scheduler::Priority highest) {
  std::vector<Proposal*> shed;
  queue_.TakeSheddable(highest, &shed);
  FailAll(shed, ProposalError::kShed);
}

void Proposer::AbandonAppended() {
  MutexLock lock(mu_);
  ProposalTracker::Outcomes outcomes;
  tracker_.AbandonAppended(&outcomes);
  Settle(outcomes);
}

void Proposer::FailQueued(ProposalError error) {
  std::vector<Proposal*> queued;
  queue_.TakeAll(&queued);
  FailAll(queued, error);
  for (RemoteProposal* const proposal : std::exchange(held_, {})) proposal->Failed(error);
  leaderless_since_ns_.reset();
}

}  // namespace kiwi::raft
