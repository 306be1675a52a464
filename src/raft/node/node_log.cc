// The log owner's half of the node: batch, persist, commit.
#include <algorithm>
#include <chrono>
#include <iterator>
#include <limits>
#include <utility>

#include "base/log.h"
#include "base/ticks.h"
#include "base/trace.h"
#include "raft/node/entry_codec.h"
#include "raft/node/entry_trace.h"
#include "raft/node/node.h"

namespace kiwi::raft {
namespace {

constexpr size_t kEnvelopeRoom = 32;
static_assert(kProposalBytesMax + kProposalOverhead + kEnvelopeRoom <= kEntryBytesMax);
// Copying more than this takes longer than anybody should wait for the core.
constexpr size_t kLargeCopy = 256 << 10;
// Writing more than this is the log thread's: a proposer may be a net loop.
constexpr size_t kLargeWrite = 4 << 20;
// A net loop goes back to its sockets after so many log batches, whatever other loops propose.
constexpr int kWritesByProposer = 4;
constexpr int kAllWrites = std::numeric_limits<int>::max();
// The log thread looks so often at what else it has to do, however much is proposed.
constexpr int64_t kTurnMs = 100;
// A client waits no longer than this for others to join its sync.
constexpr int64_t kGatherNs = 5'000'000;
constexpr int64_t kNoEnd = std::numeric_limits<int64_t>::max();

}  // namespace

void Node::LogThread() {
  const auto patience = std::chrono::milliseconds(kTurnMs);
  int64_t next_sync_ns = clock_->MonotonicNs();
  uint64_t looked = Ticks::Now();  // a test's clock may stand still
  for (;;) {
    if (!storage_failed() && !stopping_.load()) writer_.Sleep(patience);
    if (storage_failed()) {
      RecoverStorage();
      if (storage_failed() && stopping_.load()) return;
      if (storage_failed()) continue;
    }
    if (writer_.Acquire()) DriveLog(LogOwner::kLogThread);
    if (Ticks::ToNs(looked, Ticks::Now()) >= kTurnMs * 1'000'000) {
      looked = Ticks::Now();
      LookForDueCheckpoint();
      if (const Status s = check_storage_(); !s.ok() && !storage_failed()) StorageFailed(s);
    }
    const int64_t now = clock_->MonotonicNs();
    if (now >= next_sync_ns && (fsync_mode() == FsyncMode::kEverysec || writer_.sync_wanted())) {
      next_sync_ns = now + 1'000'000'000;
      if (const Status s = writer_.SyncWritten(); !s.ok()) StorageFailed(s);
    }
    if (stopping_.load() && queue_.empty() && !writer_.owned()) return;
  }
}

bool Node::LogWanted() {
  const auto batchable = [this] { return !checkpoints_.log_full() && !batching_blocked_.load(); };
  if (queue_.Has(TakesBulk(), lower_waits_.load()) && batchable()) return true;
  MutexLock lock(core_mu_);
  if (!batching_.empty() && batchable()) return true;
  return compact_to_.index != 0 || !next_work_.empty() || core_->HasReady();
}

// Called by the owner; when it returns the log is free, or stays owned because the storage failed
// (the log thread then recovers it).
void Node::DriveLog(LogOwner owner) {
  const bool by_proposer = owner == LogOwner::kProposer;
  const bool on_log_thread = owner == LogOwner::kLogThread;
  const bool caller_applies = by_proposer || owner == LogOwner::kLifecycle;
  const bool bounded = by_proposer || owner == LogOwner::kCheckpointThread;
  int max_writes = kAllWrites;
  if (bounded) max_writes = by_proposer ? kWritesByProposer : 1;
  const int64_t end_ns = on_log_thread ? clock_->MonotonicNs() + kTurnMs * 1'000'000 : kNoEnd;
  for (;;) {
    if (!by_proposer) CompactLog();
    if (storage_failed()) return writer_.Release();
    LogWork work;
    PendingActions actions;
    bool hand_over = on_log_thread && clock_->MonotonicNs() >= end_ns;  // to itself, a little later
    {
      MutexLock lock(core_mu_);
      hand_over = hand_over || (by_proposer && compact_to_.index != 0);
      if (!hand_over && max_writes > 0) hand_over = !BatchProposals(bounded);
      actions = ProcessReady();
      // Peers may bring entries faster than this disk takes them: without end.
      const bool done = max_writes <= 0 && next_work_.persists();
      const bool too_large = bounded && next_work_.entry_bytes() >= kLargeWrite;
      hand_over = hand_over || done || too_large;
      if (!hand_over) work = std::exchange(next_work_, {});
      log_busy_ = !work.empty();
    }
    // What the last round made durable is applied while this one's write waits for the disk.
    actions.log = false;
    if (caller_applies) actions.apply = false;
    Dispatch(actions);
    if (hand_over) {
      writer_.Release();
      return writer_.Wake();
    }
    if (work.empty()) {
      writer_.Release();
      if (!LogWanted()) return;
      if (max_writes <= 0) return writer_.Wake();
      if (!writer_.Acquire()) return;
      continue;
    }
    --max_writes;
    const bool sync = fsync_mode() == FsyncMode::kAlways || work.must_sync;
    if (const Status s = work.persists() ? writer_.Write(work, sync) : Status(); !s.ok()) {
      failed_work_ = std::move(work);
      has_failed_work_.store(true);
      StorageFailed(s);
      return;  // still the owner
    }
    Persisted(std::move(work));
    if (on_log_thread && sync && peers_ == nullptr && !writer_.quick()) DelayForGroupCommit();
    // A proposer may be a net loop: what comes after a sync that stalled is the log thread's.
    if (sync && bounded && !writer_.quick()) max_writes = 0;
  }
}

bool Node::BatchProposals(bool by_proposer) {
  if (stopping_.load()) {
    RefuseWaiting(ProposalError::kShutdown);
    return true;
  }
  if (checkpoints_.log_full()) {
    if (checkpoints_.failed()) RefuseWaiting(ProposalError::kStorage);
    return true;
  }
  const bool leads = core_->role() == Role::kLeader;
  const NodeId leader = core_->leader();
  if (!leads) RefuseRemote();
  if (!leads && (leader == kNoNode || peers_ == nullptr)) {
    BlockBatching();
    return true;
  }
  if (!leads && forwarder_.under_way().bytes() > options_.forward_window_bytes) {
    batching_blocked_ = true;
    return true;
  }
  const ProposalQueue::Bulk bulk = by_proposer ? ProposalQueue::Bulk::kLeave : TakesBulk();
  if (batching_.empty()) TakeProposals(bulk);
  if (batching_.empty()) return !by_proposer || !queue_.Has(TakesBulk(), lower_waits_.load());
  size_t bytes = 0;
  for (const Proposal* proposal : batching_) {
    bytes += proposal->origin_record().size() + proposal->records().size();
  }
  if (by_proposer && bytes >= kLargeWrite) return false;
  if (leads && batching_term_ != core_->term()) {
    batching_blocked_ = true;  // until BeginLeading
  } else if (leads) {
    // Too much is uncommitted, or the leadership is on its way elsewhere.
    if (const Status taken = core_->CanPropose(kEnvelopeRoom + bytes); taken.ok()) {
      BuildEntry(bytes);
    } else if (taken.code() == StatusCode::kNotLeader) {
      BlockBatching();
    } else if (peers_ != nullptr) {
      batching_blocked_ = true;  // until the next tick; alone, the log's own write makes room
    }
  } else {
    ForwardToLeader(leader, bytes);
  }
  return true;
}

void Node::TakeProposals(ProposalQueue::Bulk bulk) {
  size_t room = SIZE_MAX;
  if (core_->role() == Role::kLeader) {
    // Before the look at what is applied: the applier may end now, and wakes the log if this is set.
    lower_waits_ = true;
    room = throttle_.Room(applied_index());
  }
  const ProposalQueue::Taken taken = queue_.Take(options_.max_entry_bytes, bulk, &batching_, room);
  batching_lower_ = taken.lower_bytes;
  if (!taken.lower_waits) lower_waits_ = false;
}

void Node::RefuseWaiting(ProposalError error) {
  std::vector<Proposal*> refused = std::exchange(batching_, {});
  queue_.TakeAll(&refused);
  FailAll(&refused, error);
  blocked_since_ns_ = 0;
}

// The nodes that forwarded them find the leader themselves.
void Node::RefuseRemote() {
  std::vector<Proposal*> remote;
  queue_.TakeRemote(&remote);
  std::erase_if(batching_, [&remote](Proposal* proposal) {
    if (proposal->remote()) remote.push_back(proposal);
    return proposal->remote();
  });
  FailAll(&remote, ProposalError::kNotLeader);
}

// Until the tick thread looks again, or a leader is known.
void Node::BlockBatching() {
  if (queue_.empty() && batching_.empty()) {
    blocked_since_ns_ = 0;
    return;
  }
  batching_blocked_ = true;
  if (blocked_since_ns_ == 0) blocked_since_ns_ = clock_->MonotonicNs();
}

void Node::BuildEntry(size_t bytes) {
  InFlight entry;
  std::vector<EntryTrace> traces;
  entry.proposals.swap(batching_);
  for (Proposal* proposal : entry.proposals) {
    entry.slow = entry.slow || proposal->slow();
    entry.timed = entry.timed || proposal->log_times() != nullptr;
    const EntryTrace trace = proposal->trace();
    if (!trace.id.empty()) [[unlikely]]
      traces.push_back({.node = trace.node == kNoNode ? id() : trace.node, .id = trace.id});
  }
  auto payload = std::make_shared<std::string>();
  const Term term = core_->term();
  const Envelope envelope{.feature_level = feature_level(),
                          .time = entry_clock_.Stamp(),
                          .seed = random_.Next(),
                          .traces = std::move(traces)};
  const auto compose = [&] {
    payload->reserve(kEnvelopeRoom + bytes);
    AppendEnvelope(envelope, payload.get());
    for (const Proposal* proposal : entry.proposals) {
      payload->append(proposal->origin_record()).append(proposal->records());
    }
  };
  if (bytes < kLargeCopy) {
    compose();
  } else {
    Unlocked(compose);
  }

  Result<ProposeResult> proposed = Status(StatusCode::kNotLeader, "the term is over");
  // Of another term, it could have been stamped before what lies in the log by now.
  if (core_->term() == term) proposed = core_->Propose(std::move(payload));
  if (!proposed.ok()) {
    batching_.swap(entry.proposals);
    batching_blocked_ = peers_ != nullptr;  // until the next tick
    return;
  }
  blocked_since_ns_ = 0;
  entry.term = proposed->term;
  entry.index = proposed->index;
  for (const EntryTrace& trace : envelope.traces) {
    KIWI_TRACE(trace.id, "write proposed index={} term={}", entry.index, entry.term);
  }
  entry.times.proposed = Ticks::Now();
  if (bytes >= kLargeCopy) {
    for (Proposal* proposal : entry.proposals) proposal->Logged();
  }
  throttle_.Add(entry.index, std::exchange(batching_lower_, 0));
  in_flight_.push_back(std::move(entry));
  entries_proposed_.fetch_add(1, std::memory_order_relaxed);
}

void Node::ForwardToLeader(NodeId leader, size_t bytes) {
  std::vector<Proposal*> proposals = std::exchange(batching_, {});
  Forwarder::Parcel parcel;
  const auto pack = [&] { parcel = forwarder_.Pack(proposals); };
  if (bytes < kLargeCopy) {
    pack();
  } else {
    Unlocked(pack);
  }
  if (core_->leader() == leader && forwarder_.Send(leader, std::move(parcel), proposals)) {
    blocked_since_ns_ = 0;
    return;
  }
  batching_.swap(proposals);
  if (core_->leader() == leader) {
    BlockBatching();
  } else {
    batching_blocked_ = true;  // another leads, perhaps this node: the next tick looks
  }
}

// The proposals at hand are the log owner's alone meanwhile: in no queue that others may empty.
template <typename Copy>
void Node::Unlocked(const Copy& copy) {
  core_mu_.Unlock();
  copy();
  core_mu_.Lock();
}

void Node::OnEntriesFetched() {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    core_->OnEntriesFetched();
    actions = ProcessReady();
  }
  Dispatch(actions);
}

void Node::TakeReadys() {
  while (core_->HasReady()) TakeReady();
}

void Node::TakeReady() {
  Ready ready = core_->TakeReady();
  // Before anybody is told of it: whoever acts on it must not find older reads here, nor a lease that
  // a handover has ended.
  commit_index_.store(core_->commit_index(), std::memory_order_release);
  UpdateReadAllowed();
  KIWI_CHECK(peers_ != nullptr || (ready.messages.empty() && ready.messages_after_persist.empty()),
             "a group of one voter has nobody to write to");
  SendAll(&ready.messages);
  if (ready.soft_state) OnSoftState(*ready.soft_state);
  if (ready.snapshot) TakeSnapshot(&ready);
  if (ready.hard_state) {
    pending_commit_ = *ready.hard_state;
    has_pending_commit_ = true;
    if (ready.hard_state->term != written_hard_state_.term ||
        ready.hard_state->vote != written_hard_state_.vote) {
      next_work_.must_sync = true;
    }
  }
  for (Entry& entry : ready.entries) {
    // A later Ready may replace what an earlier one of this round brought.
    while (!next_work_.entries.empty() && next_work_.entries.back().index >= entry.index) {
      next_work_.entries.pop_back();
    }
    // A node must not forget who else there is: alone again, it would elect itself.
    if (entry.type == EntryType::kConfChange) next_work_.must_sync = true;
    next_work_.entries.push_back(std::move(entry));
  }
  QueueCommitted(std::move(ready.committed_entries));
  for (const ReadState& state : ready.read_states) reads_.Answered(state.token, state.index);
  for (const uint64_t token : ready.read_tokens_dropped) reads_.Dropped(token);
  core_->Advance(ready.number);
  next_work_.ready_number = ready.number;
  std::move(ready.messages_after_persist.begin(), ready.messages_after_persist.end(),
            std::back_inserter(next_work_.messages));
  // The commit index alone needs no write of its own: it travels with the next entries, and a
  // restart finds it again by election.
  const bool write = next_work_.must_sync || !next_work_.entries.empty() ||
                     next_work_.membership.has_value() || next_work_.snapshot.has_value();
  if (has_pending_commit_ && write) {
    next_work_.hard_state = pending_commit_;
    next_work_.has_hard_state = true;
    written_hard_state_ = pending_commit_;
    has_pending_commit_ = false;
  }
  if (!write && !log_busy_) {
    core_->OnPersisted(ready.number);
    SendAll(&next_work_.messages);
  }
}

void Node::QueueCommitted(std::vector<Entry> entries) {
  for (Entry& entry : entries) {
    if (IsTraced(entry)) [[unlikely]]
      LogTraced(entry, "entry committed");
    Committed committed;
    // Entries of ours that another leader's entry has displaced are lost.
    while (!in_flight_.empty() && in_flight_.front().index <= entry.index) {
      InFlight& front = in_flight_.front();
      if (front.index == entry.index && front.term == entry.term) {
        NoteCommitted(&front);
        committed.ours = true;
        committed.origin = std::move(front);
      } else {
        FailAll(&front.proposals, ProposalError::kUnknown);
      }
      in_flight_.pop_front();
    }
    // Behind an entry of a later term, none of an earlier one can be.
    while (!in_flight_.empty() && in_flight_.front().term < entry.term) {
      FailAll(&in_flight_.front().proposals, ProposalError::kUnknown);
      in_flight_.pop_front();
    }
    committed.entry = std::move(entry);
    committed_.push_back(std::move(committed));
  }
}

void Node::NoteCommitted(InFlight* entry) {
  entry->times.committed = Ticks::Now();
  const uint64_t ns = Ticks::ToNs(entry->times.proposed, entry->times.committed);
  throttle_.NoteCommitted(static_cast<int64_t>(ns));
  if (!entry->timed) return;
  meter_.OnCommitted(ns);
  slowest_commit_ns_.Note(static_cast<int64_t>(ns));
  for (Proposal* proposal : entry->proposals) {
    if (LogTimes* const times = proposal->log_times()) *times = entry->times;
  }
}

// Of those that are not committed yet: else others' disks were faster.
void Node::NoteSynced(const LogWork& work) {
  if (work.entries.empty()) return;
  uint64_t now = 0;
  for (InFlight& entry : in_flight_) {
    if (entry.index > work.entries.back().index) break;
    if (!entry.timed || entry.times.synced != 0) continue;
    if (now == 0) now = Ticks::Now();
    entry.times.synced = now;
  }
}

void Node::DelayForGroupCommit() {
  PendingActions actions;
  size_t answered = 0;
  {
    MutexLock lock(core_mu_);
    for (const InFlight& entry : in_flight_) answered += entry.proposals.size();
    actions = ProcessReady();
  }
  actions.log = false;  // the owner looks again
  Dispatch(actions);
  if (!group_commit_delay_.Begin(answered, queue_.size())) return;
  const int64_t limit_ns = std::min(writer_.sync_ns() / 2, kGatherNs);
  const uint64_t start = Ticks::Now();
  while (!stopping_.load() && !group_commit_delay_.Complete(queue_.size())) {
    const int64_t left_ns = limit_ns - static_cast<int64_t>(Ticks::ToNs(start, Ticks::Now()));
    if (left_ns <= 0) break;
    writer_.Sleep(std::chrono::nanoseconds(left_ns));
  }
  group_commit_delay_.End(queue_.size());
}

void Node::Persisted(LogWork work) {
  for (const Entry& entry : work.entries) {
    if (IsTraced(entry)) [[unlikely]]
      LogTraced(entry, "entry written to the log");
  }
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (work.snapshot) {
      Committed install;
      install.snapshot = *work.snapshot;
      install.stage = std::move(work.stage);
      committed_.push_back(std::move(install));
    }
    NoteSynced(work);
    if (work.membership && !log_identity_verified_.load() && MembershipNamesLog()) {
      log_identity_verified_ = true;
      // One of those that begin a cluster together need not wait for a leader that cannot be there.
      campaigns_first_ = membership_.index == 0 && membership_.voters.front() == id();
    }
    if (work.membership && peers_ != nullptr) peers_->MembersChanged(*work.membership);
    core_->OnPersisted(work.ready_number);
    SendAll(&work.messages);
    log_busy_ = false;
    // With peers the owner of the log may be about to sleep: the rest is taken now.
    if (peers_ != nullptr) actions = ProcessReady();
  }
  actions.log = false;  // the owner looks again
  Dispatch(actions);
  checkpoints_.NoteLogSize(log_->SizeBytes());
  if (checkpoints_.log_full() && !checkpoints_.failed()) RequestCheckpoint(MayBlock::kNo);
}

}  // namespace kiwi::raft
