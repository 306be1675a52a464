#include "raft/node/raft_driver.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "raft/node/entry_trace.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kTicksBetweenTimeMessages = 5;
constexpr int64_t kSecondLeaderNoticeNs = 5000 * kNsPerMs;
// Limits for the uncommitted entries that a leader sends while they wait for its next log write.
// Further proposals stay queued, where priorities apply, and then share one entry.
constexpr size_t kUnwrittenEntriesMax = 8;
constexpr size_t kUnwrittenBytesMax = 64 << 10;

bool ReportsApplyLag(MessageType type) {
  return type == MessageType::kAppendResponse || type == MessageType::kHeartbeatResponse;
}

// Returns a member other than `self`, or kNoNode.
NodeId OtherMember(const Membership& membership, NodeId self) {
  for (const auto* const ids :
       {&membership.voters, &membership.learners, &membership.voters_outgoing}) {
    for (const NodeId id : *ids) {
      if (id != self) return id;
    }
  }
  return kNoNode;
}

}  // namespace

Status RaftDriver::Open(Peers* peers) {
  MutexLock lock(mu_);
  KIWI_ASSIGN_OR_RETURN(const InitialState initial, parts_.log->GetInitialState());
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Core> core, Core::Create(options_.core, parts_.log));
  if (const NodeId other = OtherMember(core->membership(), core->id());
      peers == nullptr && other != kNoNode) {
    return {
        StatusCode::kConfig,
        "node " + std::to_string(core->id()) +
            " cannot reach its cluster, because raft.port is not set (its log names node " +
            std::to_string(other) +
            " as another member); set raft.port as it was, or start with an empty data directory"};
  }
  KIWI_ASSIGN_OR_RETURN(const Term applied_term, parts_.log->TermAt(options_.core.applied));
  peers_ = peers;
  core_ = std::move(core);
  parts_.applied->SetPosition(applied_term, options_.core.applied);
  log_work_.Open(initial.hard_state);
  parts_.reads->OnOpened(core_->last_index());
  SetMembership(core_->membership());
  tick_base_ns_ = parts_.clock->MonotonicNs();
  meter_.Begin(tick_base_ns_);

  log_maybe_truncated_ = core_->log_maybe_truncated();
  if (retired()) core_->Retire();
  // A sole voter campaigns at once. If that is not possible yet, a later tick starts the campaign.
  if (core_->votes_alone() && participates()) (void)core_->Campaign();
  if (peers_ != nullptr) peers_->MembersChanged(membership_);
  return {};
}

void RaftDriver::Resume() {
  Update([this](Core& core) {
    held_.store(false);
    if (core.votes_alone()) (void)core.Campaign();
  });
}

bool RaftDriver::Stop() {
  if (stopping_.exchange(true)) return false;
  FinishedReads reads;
  {
    MutexLock lock(mu_);
    if (core_ == nullptr) return false;
    parts_.reads->TakeAll(&reads);
  }
  reads.Notify();
  return true;
}

void RaftDriver::Update(FunctionRef<void(Core&)> change) {
  PendingActions actions;
  {
    MutexLock lock(mu_);
    if (peers_ != nullptr) CatchUpTicks();
    change(*core_);
    actions = ProcessReady();
  }
  Dispatch(actions);
}

void RaftDriver::Inspect(FunctionRef<void(const Core&, const Membership&)> look) const {
  MutexLock lock(mu_);
  look(*core_, membership_);
}

ClusterStats RaftDriver::stats() const {
  MutexLock lock(mu_);
  ClusterStats stats = meter_.stats();
  stats.lease_held_ns = holds_.held_ns();
  stats.lease_backoffs = holds_.backoffs();
  return stats;
}

// --- Readys ---

PendingActions RaftDriver::ProcessReady() {
  has_steps_.store(false, std::memory_order_relaxed);
  NoteLogState();
  // A failed log may need a checkpoint to recover, which cannot begin ahead of it.
  core_->SetAppliesUnpersisted(options_.log_on_disk && !storage_failed());
  while (core_->HasReady()) TakeReady();
  if (parts_.reads->WantsToAsk()) {
    // Deliver missed ticks first, so that the lease is checked against the current time.
    if (peers_ != nullptr) CatchUpTicks();
    parts_.reads->Ask(*core_);
    while (core_->HasReady()) TakeReady();
  }
  BeginLeading();
  PublishLease();
  holds_.Observe(*core_, *parts_.clock);
  if (core_->QuiescentTicks() == 0 || !parts_.proposer->queue().empty() || !participates())
    parts_.on_activity();

  PendingActions actions{.wake_log = !log_work_.next().empty(),
                         .apply = !committed_.empty(),
                         .apply_is_fast = std::ranges::all_of(committed_, &Committed::fast)};
  parts_.reads->TakeFinished(*core_, &actions.reads);
  if (!core_->error().ok() && !storage_failed()) actions.read_error = core_->error();
  return actions;
}

void RaftDriver::Dispatch(const PendingActions& actions) {
  // If a thread owns the log, no wake-up is needed: that thread looks for work again after
  // releasing the log.
  if (actions.wake_log && !parts_.writer->owned()) parts_.writer->Wake();
  if (actions.apply) parts_.schedule_apply(actions.apply_is_fast);
  actions.reads.Notify();
  if (!actions.read_error.ok()) SetStorageStatus(actions.read_error);
}

void RaftDriver::TakeReady() {
  Ready& ready = ready_;
  core_->TakeReady(&ready);
  KIWI_CHECK(peers_ != nullptr || (ready.messages.empty() && ready.messages_after_persist.empty()),
             "a node without peers has nobody to send to");
  // Publish the commit index and the lease before sending. Otherwise a read that follows these
  // messages could see an older commit index on this node, or use a lease that a leadership
  // transfer has ended.
  PublishLease();
  NoteLeader();
  parts_.reads->OnReady(ready);
  Send(ready.messages);

  if (ready.soft_state) meter_.OnSoftState(*ready.soft_state, *core_, parts_.clock->MonotonicNs());
  if (!ready.entries.empty() && core_->progress().size() > 1)
    meter_.OnAppended(*core_, parts_.clock->MonotonicNs());
  if (ready.snapshot) parts_.proposer->OnSnapshotAccepted(ready.snapshot->index);
  for (const Entry& entry : ready.entries) {
    if (IsTraced(entry)) [[unlikely]]
      LocalEntrySpans().OnAppended(entry, core_->role() == Role::kLeader);
  }
  log_work_.Add(&ready, offered_);
  for (Entry& entry : ready.committed_entries) QueueCommitted(std::move(entry));
  core_->Advance(ready.number);
  if (log_work_.all_durable()) {
    core_->OnPersisted(ready.number);
    Send(log_work_.messages());
  }
  ready.Clear();
}

void RaftDriver::QueueCommitted(Entry&& entry) {
  if (IsTraced(entry)) [[unlikely]]
    LogTraced(entry, "entry committed");
  std::optional<AppendedEntry> own = parts_.proposer->OnCommitted(entry);
  if (own && own->timed) {
    const uint64_t commit_ns = Ticks::ToNs(own->times.proposed, own->times.committed);
    meter_.OnCommitted(commit_ns);
    slowest_commit_ns_.Note(static_cast<int64_t>(commit_ns));
  }
  const bool fast = own ? !own->slow : peers_ != nullptr && EnvelopeOf(entry).fast;
  committed_.push_back(
      {.entry = std::move(entry), .own = std::move(own), .fast = fast, .queued_at = Ticks::Now()});
  has_committed_.store(true);
}

void RaftDriver::Send(std::vector<Message>& messages) {
  if (retired()) messages.clear();
  for (Message& message : messages) {
    meter_.OnSent(message);
    if (message.type == MessageType::kAppendResponse) {
      message.awaits_commit = parts_.reads->any_waiting() || parts_.has_listeners() ||
                              parts_.proposer->forwarded_bytes() != 0;
    }
    if (ReportsApplyLag(message.type)) message.apply_lag_ms = ApplyLagMs();
    if (message.type == MessageType::kVoteResponse && parts_.entry_clock->synchronized())
      message.clock_us = static_cast<uint64_t>(parts_.entry_clock->WallUs());
    message.type == MessageType::kSnapshot ? peers_->SendSnapshot(std::move(message))
                                           : peers_->Send(message);
  }
  messages.clear();
}

uint32_t RaftDriver::ApplyLagMs() const {
  uint64_t since = backlog_since_.load(std::memory_order_relaxed);
  if (since == 0 && !committed_.empty()) since = committed_.front().queued_at;
  if (since == 0 || parts_.applied->feature_level() < kFlowFeatureLevel) return 0;
  return static_cast<uint32_t>(
      std::min<uint64_t>(Ticks::ToNs(since, Ticks::Now()) / kNsPerMs, UINT32_MAX));
}

bool RaftDriver::HearsLeader(int64_t now_ns) const {
  const NodeId known = leader();
  return known == options_.core.id ||
         (known != kNoNode && now_ns - leader_heard_ns_.load(std::memory_order_relaxed) <=
                                  2 * options_.tick_ns() * options_.core.heartbeat_ticks);
}

// Tells the proposer when the leader or the term changes. The term matters too, because the same
// leader can be re-elected in a new term.
void RaftDriver::NoteLeader() {
  // A diverged node would never apply the writes that it forwards, so it acts as if it had no
  // leader.
  const NodeId now = core_->diverged() ? kNoNode : core_->leader();
  const bool new_leader = now != leader();
  if (!new_leader && core_->term() == term_) return;
  term_ = core_->term();
  parts_.proposer->OnLeaderChanged(term_, now);
  if (!new_leader) return;
  if (options_.fail_fast == FailFast::kAuto ? !options_.log_on_disk
                                            : options_.fail_fast == FailFast::kYes)
    fail_fast_at_ns_ = parts_.clock->MonotonicNs() + options_.leader_wait_ns();
  leader_.store(now, std::memory_order_release);
  KIWI_LOG(kInfo, "leader changed leader={} term={} node={} applied={}", now, term_, core_->id(),
           parts_.applied->index());
  if (peers_ != nullptr) peers_->LeaderChanged(core_->leader() == core_->id());
  parts_.on_leader();
}

void RaftDriver::NoteLogState() {
  if (const bool truncated = core_->log_maybe_truncated(); truncated != log_maybe_truncated_) {
    log_maybe_truncated_ = truncated;
    if (truncated) {
      KIWI_LOG(
          kError,
          "this node lacks entries that it has acknowledged, its data directory may be an older "
          "copy. It does not vote until the leader has caught it up last_index={} leader={}",
          core_->last_index(), core_->leader());
    } else {
      KIWI_LOG(kInfo, "this node votes again term={}", core_->term());
    }
  }
  if (std::exchange(diverged_, core_->diverged()) || !diverged_) return;
  KIWI_LOG(kError,
           "the leader lacks entries that this node has as committed. This node keeps its data and "
           "refuses clients committed={} leader={}. Choose the data to keep with 'kiwi-ctl "
           "recover'; see \"Diverged log\" in docs/guides/recover.md",
           core_->commit_index(), core_->leader());
}

// Lets a new leader start building entries once it has applied all entries of earlier terms. It
// must wait until then, because its timestamps continue from the last of those entries.
void RaftDriver::BeginLeading() {
  const Term term = core_->term();
  if (core_->role() != Role::kLeader || leading_term_ == term || parts_.applied->term() != term)
    return;
  leading_term_ = term;
  parts_.entry_clock->BeginLeading();
  BroadcastTime();
  parts_.proposer->Unblock();
}

void RaftDriver::BroadcastTime() {
  if (core_->role() != Role::kLeader || leading_term_ != core_->term() ||
      membership_.members.size() < 2)
    return;
  peers_->BroadcastTime(parts_.entry_clock->Announce());
}

void RaftDriver::PublishLease() {
  stored_index_.store(std::max(stored_index(), core_->StoredCommit()), std::memory_order_release);
  committed_before_start_.store(core_->committed_before_start().value_or(kNoLimit),
                                std::memory_order_release);
  parts_.reads->Publish(*core_, tick_base_ns_, !membership_.learners.empty());
}

// --- Inputs ---

// Returns the monotonic time.
int64_t RaftDriver::CatchUpTicks() {
  const int64_t now_ns = parts_.clock->MonotonicNs();
  const auto due = static_cast<uint64_t>((now_ns - tick_base_ns_) / options_.tick_ns());
  // A held node gets its ticks later. The core must miss none, because the end of its lease is
  // converted from ticks to the clock.
  if (due > ticks_ && participates()) core_->Tick(due - std::exchange(ticks_, due));
  return now_ns;
}

bool RaftDriver::Tick() {
  PendingActions actions;
  bool snapshot_wanted = false;
  {
    MutexLock lock(mu_);
    CatchUpTicks();
    if (const LogIndex wanted = core_->SnapshotWanted();
        wanted != 0 && parts_.applied->index() >= wanted) {
      snapshot_wanted = std::exchange(snapshot_requested_, wanted) != wanted;
    }
    // A new cluster has no leader to wait for, so its first voter campaigns at once.
    if (participates() && core_->term() == 0 && !membership_.voters.empty() &&
        membership_.voters.front() == core_->id())
      (void)core_->Campaign();
    if (ticks_ >= time_message_tick_) {
      time_message_tick_ = ticks_ + kTicksBetweenTimeMessages;
      BroadcastTime();
    }
    // The log thread may be waiting for the disk, which the other members do not need.
    if (peers_ != nullptr && ticks_ > log_turn_tick_ + 1 && !batching_ && HasRoomForEntry() &&
        parts_.proposer->HasWork())
      Batch(/*inline_caller=*/false, /*owns_log=*/true);
    actions = ProcessReady();
    const bool may_catch_up =
        leader() != kNoNode && !storage_failed() && !parts_.progress->behind_disk();
    parts_.reads->TakeExpired(may_catch_up, &actions.reads);
  }
  Dispatch(actions);
  return snapshot_wanted;
}

int64_t RaftDriver::NsUntilDeadline() const {
  MutexLock lock(mu_);
  const int64_t tick = static_cast<int64_t>(ticks_) + std::max(1, core_->QuiescentTicks());
  return tick_base_ns_ + tick * options_.tick_ns() - parts_.clock->MonotonicNs();
}

bool RaftDriver::WatchLeases() {
  MutexLock lock(mu_);
  holds_.Observe(*core_, *parts_.clock);
  return !core_->LeasesDrained();
}

void RaftDriver::Step(Message&& message) {
  const NodeId from = message.from;
  if (message.type == MessageType::kSnapshot) {
    KIWI_LOG(kWarn, "ignored a snapshot message that came outside a snapshot transfer peer={}",
             from);
    return;
  }
  MutexLock lock(mu_);
  if (!participates()) return;
  has_steps_.store(true, std::memory_order_relaxed);
  const int64_t now_ns = CatchUpTicks();
  meter_.OnReceived(message, core_->term(), now_ns);
  KIWI_LOG(kTrace, "message received from={} type={} term={} index={} entries={}", from,
           static_cast<int>(message.type), message.term, message.index, message.entries.size());
  if (from == leader()) leader_heard_ns_.store(now_ns, std::memory_order_relaxed);
  if (ReportsApplyLag(message.type) && std::ranges::count(membership_.voters, from) != 0)
    parts_.proposer->OnApplyLag(from, message.apply_lag_ms, membership_.voters.size(), now_ns);
  if (message.type == MessageType::kReadIndex) {
    core_->SetLeaseReads(parts_.reads->mode() == ReadMode::kLease);
    if (!parts_.reads->follower_leases() || holds_.Refuses(from, now_ns)) message.promise_ms = 0;
  }
  // A candidate that has just started would otherwise continue from its own wall clock.
  if (message.clock_us != 0 && !parts_.entry_clock->synchronized())
    parts_.entry_clock->Heard(static_cast<int64_t>(message.clock_us));
  const bool answers_heartbeat = message.type == MessageType::kHeartbeatResponse;
  const bool drained = core_->LeasesDrained();
  const Status status = core_->Step(std::move(message));
  if (answers_heartbeat && parts_.reads->follower_leases())
    holds_.OnHeartbeatResponse(*core_, from, now_ns);
  if (drained && !core_->LeasesDrained()) parts_.on_leasing();
  if (status.code() == StatusCode::kCorruption) {
    NoteSecondLeader(status);
  } else if (!status.ok()) {
    KIWI_LOG(kWarn, "ignored an invalid Raft message peer={} error=\"{}\"", from,
             status.ToString());
  }
}

void RaftDriver::NoteSecondLeader(const Status& status) {
  const int64_t now_ns = parts_.clock->MonotonicNs();
  if (now_ns >= std::exchange(second_leader_until_ns_, now_ns + kSecondLeaderNoticeNs)) {
    KIWI_LOG(kError,
             "the cluster has two leaders, so a member runs on an older copy of its disk "
             "error=\"{}\"",
             status.message());
  }
  second_leader_ = status.message();
}

std::string RaftDriver::second_leader() const {
  MutexLock lock(mu_);
  return parts_.clock->MonotonicNs() < second_leader_until_ns_ ? second_leader_ : std::string();
}

Status RaftDriver::OfferSnapshot(Message message, std::unique_ptr<SnapshotStage> stage) {
  const std::shared_ptr<SnapshotStage> offered = std::move(stage);
  Status status(StatusCode::kAborted, "this node is shutting down, or has left its cluster");
  PendingActions actions;
  bool accepted = false;
  {
    MutexLock lock(mu_);
    if (participates()) {
      CatchUpTicks();
      offered_ = offered;
      status = core_->Step(std::move(message));
      actions = ProcessReady();
      offered_ = nullptr;
      accepted = log_work_.next().stage == offered;
    }
  }
  Dispatch(actions);
  if (!accepted) offered->NotTaken();
  return status;
}

void RaftDriver::AwaitRead(ReadWaiter* waiter) {
  bool added = false;
  Update([&](Core&) {
    added = participates();
    if (added) parts_.reads->Add(waiter);
  });
  if (!added) waiter->ReadRefused();
}

void RaftDriver::Retire() {
  retired_.store(true);
  if (MutexLock lock(mu_); core_ == nullptr) return;
  Update([](Core& core) { core.Retire(); });
  parts_.proposer->AbandonAppended();
}

Result<ProposeResult> RaftDriver::ProposeConfChange(const ConfChange& change) {
  Result<ProposeResult> result = Status(StatusCode::kNotLeader, "the server is shutting down");
  Update([&](Core& core) {
    if (!stopping()) result = core.ProposeConfChange(change);
  });
  return result;
}

void RaftDriver::RefuseClients() {
  FinishedReads reads;
  Update([&](Core&) { parts_.reads->TakeAll(&reads); });
  reads.Notify();
  parts_.proposer->FailPending(ProposalError::kNotLeader);
}

// --- The log ---

bool RaftDriver::Batch(bool inline_caller, bool owns_log) {
  const auto unlocked = [this](FunctionRef<void()> copy) KIWI_NO_THREAD_SAFETY_ANALYSIS {
    mu_.Unlock();
    copy();
    mu_.Lock();
  };
  NoteLeader();
  batching_ = true;
  const bool done = parts_.proposer->Batch(*core_, {.may_append = leading_term_ == core_->term(),
                                                    .inline_caller = inline_caller,
                                                    .owns_log = owns_log,
                                                    .unlocked = unlocked});
  batching_ = false;
  large_batch_waits_ = !done && !owns_log;
  return done;
}

bool RaftDriver::HasRoomForEntry() const {
  if (core_->role() != Role::kLeader) return true;
  const std::vector<Entry>& unwritten = log_work_.next().entries;
  const auto first = std::ranges::upper_bound(unwritten, core_->commit_index(), {}, &Entry::index);
  if (static_cast<size_t>(unwritten.end() - first) >= kUnwrittenEntriesMax) return false;
  size_t bytes = 0;
  for (auto entry = first; entry != unwritten.end(); ++entry) bytes += entry->bytes().size();
  return bytes < kUnwrittenBytesMax;
}

void RaftDriver::TurnWithoutLog() {
  PendingActions actions;
  {
    MutexLock lock(mu_);
    if (!batching_ && !large_batch_waits_ && HasRoomForEntry())
      Batch(/*inline_caller=*/true, /*owns_log=*/false);
    actions = ProcessReady();
  }
  actions.wake_log = actions.wake_log || parts_.proposer->HasWork();
  actions.apply = false;
  Dispatch(actions);
}

LogWork* RaftDriver::TakeLogWork(const WorkLimits& limits) {
  LogWork* work = nullptr;
  PendingActions actions;
  {
    MutexLock lock(mu_);
    bool within_limits = limits.any_work;
    if (!limits.inline_caller) log_turn_tick_ = ticks_;
    if (within_limits && limits.writes && !batching_)
      within_limits = Batch(limits.inline_caller, /*owns_log=*/true);
    actions = ProcessReady();
    const LogWork& next = log_work_.next();
    if (!limits.writes && next.persists()) within_limits = false;
    if (limits.inline_caller && !SuitsInlineCaller(next)) within_limits = false;
    if (within_limits) work = log_work_.Take();
  }
  // Unless the caller applies the committed entries itself, another thread does so while this write
  // waits for the disk.
  actions.apply = actions.apply && !limits.caller_applies;
  Dispatch(actions);
  return work;
}

bool RaftDriver::SuitsInlineCaller(const LogWork& work) const {
  // A truncation may wait for the readers of the log.
  return work.entry_bytes() < kInlineWriteBytesMax && !work.must_sync &&
         !parts_.writer->WriteMayWait(work) &&
         (work.entries.empty() || work.entries.front().index > parts_.writer->written());
}

bool RaftDriver::HasLogWork() const {
  MutexLock lock(mu_);
  return !log_work_.next().empty() || core_->HasReady();
}

void RaftDriver::OnPersisted(LogWork& work, bool caller_applies) {
  PendingActions actions;
  {
    MutexLock lock(mu_);
    if (work.snapshot) {
      committed_.push_back({.stage = std::move(work.stage),
                            .snapshot = std::make_unique<SnapshotMeta>(*work.snapshot)});
      has_committed_.store(true);
    }
    if (!work.entries.empty()) parts_.proposer->OnSynced(work.entries.back().index);
    if (work.membership && peers_ != nullptr) peers_->MembersChanged(*work.membership);
    core_->OnPersisted(work.ready_number);
    Send(work.messages);
    log_work_.OnPersisted();
    // Without peers no message is waiting to be sent, so leave the Ready to the caller's next
    // TakeLogWork.
    if (peers_ != nullptr) actions = ProcessReady();
  }
  work.Clear();  // Freeing large entries takes long.
  actions.apply = actions.apply && !caller_applies;
  Dispatch(actions);
}

void RaftDriver::SetStorageStatus(const Status& status) {
  MutexLock lock(mu_);
  const bool failed_before = !std::exchange(storage_status_, status).ok();
  if (status.ok()) {
    // Let the proposer accept proposals before clearing storage_failed_, so that a thread that sees
    // the flag cleared can write at once.
    parts_.proposer->SetRefusal(std::nullopt);
    storage_failed_.store(false);
    KIWI_LOG(kInfo, "the Raft log can be written again, accepting writes");
    return;
  }
  storage_failed_.store(true);
  parts_.proposer->SetRefusal(ProposalError::kStorage);
  // The outcome of appended entries is unknown: they stay in the core, and take effect if they are
  // written later.
  parts_.proposer->AbandonAppended();
  parts_.proposer->FailPending(ProposalError::kStorage);
  if (failed_before) return;
  KIWI_LOG(
      kError,
      "cannot write the Raft log, refusing writes until the disk accepts them again error=\"{}\"",
      status.ToString());
  parts_.writer->Wake();
}

Status RaftDriver::storage_status() const {
  MutexLock lock(mu_);
  return storage_status_;
}

// --- Apply ---

void RaftDriver::TakeCommitted(std::deque<Committed>* out) {
  KIWI_DCHECK(out->empty(), "the applier finishes its entries before it takes more");
  if (!has_committed()) return NoteApplierBacklog(0);
  MutexLock lock(mu_);
  out->swap(committed_);
  has_committed_.store(false);
  NoteApplierBacklog(out->empty() ? 0 : out->front().queued_at);
}

PendingActions RaftDriver::OnApplied(LogIndex index) {
  MutexLock lock(mu_);
  core_->OnApplied(index);
  return ProcessReady();
}

bool RaftDriver::ApplyConfChange(const Entry& entry) {
  const Result<ConfChange> change = DecodeConfChange(entry.bytes());
  KIWI_CHECK(change.ok(), "a committed membership change does not decode");
  MutexLock lock(mu_);
  const Result<Membership> next = core_->ApplyConfChange(*change);
  if (!next.ok()) {
    KIWI_LOG(kWarn, "ignored a membership change that is no longer valid index={} error=\"{}\"",
             entry.index, next.status().ToString());
    return false;
  }
  if (next->index <= membership_.index) return false;  // The change was applied before a restart.
  const bool removed = membership_.HasRole(core_->id()) && !next->HasRole(core_->id());
  const bool replaces_disk = std::ranges::any_of(membership_.members, [&next](const Member& old) {
    const Member* const now = next->Find(old.id);
    return now != nullptr && now->disk_id != old.disk_id;
  });
  SetMembership(*next);
  // A member has a new disk. Close its old connection now, or the core would credit the old disk's
  // acknowledgements to the new one.
  if (replaces_disk && peers_ != nullptr) peers_->MembersChanged(membership_);
  // Peers::MembersChanged is called once this membership is durable.
  log_work_.AddMembership(*next);
  // End the lease of the old membership before a new member can acknowledge a write.
  PublishLease();
  KIWI_LOG(kInfo, "membership changed index={} voters={} learners={}", entry.index,
           membership_.voters.size(), membership_.learners.size());
  return removed;
}

void RaftDriver::OnSnapshotInstalled(const SnapshotMeta& meta) {
  MutexLock lock(mu_);
  SetMembership(meta.membership);
  if (peers_ != nullptr) peers_->MembersChanged(membership_);
}

void RaftDriver::SetMembership(const Membership& membership) {
  membership_ = membership;
  meter_.OnMembership(membership_);
  const uint64_t level = membership_.FeatureLevel();
  if (const uint64_t before = parts_.applied->SetFeatureLevel(level); before != level) {
    KIWI_LOG(kInfo, "feature level of the cluster changed from={} to={}", before, level);
  }
}

}  // namespace kiwi::raft
