#include "raft/node/node.h"

#include <algorithm>
#include <chrono>
#include <iterator>
#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/thread.h"
#include "base/ticks.h"
#include "raft/node/entry_codec.h"
#include "raft/node/entry_trace.h"

namespace kiwi::raft {
namespace {

// Those that a membership names besides `self`.
std::vector<NodeId> Others(const Membership& state, NodeId self) {
  std::vector<NodeId> others;
  for (const auto* ids : {&state.voters, &state.learners, &state.voters_outgoing}) {
    std::copy_if(ids->begin(), ids->end(), std::back_inserter(others),
                 [self](NodeId id) { return id != self; });
  }
  return others;
}

// How long a caller of ApplyCommitted is kept: a net loop has sockets to serve, others have
// deadlines to look at.
constexpr int64_t kLoopApplyNs = 1'000'000;
constexpr int64_t kApplyNs = 20'000'000;
constexpr int64_t kNoBudget = std::numeric_limits<int64_t>::max();

// Reads no clock before the second entry: most callers find one.
class ApplyBudget {
 public:
  explicit ApplyBudget(int64_t ns) : ns_(static_cast<uint64_t>(ns)) {}
  // To be asked before each entry.
  bool Spent() {
    if (!std::exchange(any_, true)) return false;
    const uint64_t now = Ticks::Now();
    if (since_ == 0) since_ = now;
    return Ticks::ToNs(since_, now) > ns_;
  }

 private:
  const uint64_t ns_;
  bool any_ = false;
  uint64_t since_ = 0;
};

}  // namespace

Node::Node(const NodeOptions& options, Storage* log, std::function<Status()> resume_log,
           std::function<Status()> flush_log, StateMachine* machine, Clock* clock)
    : options_(options),
      log_(log),
      fetcher_(log),
      resume_log_(std::move(resume_log)),
      flush_log_(std::move(flush_log)),
      machine_(machine),
      clock_(clock),
      read_mode_(options.read_mode),
      entry_clock_(clock, options.clock),
      forwarder_(Random(options.core.random_seed).Next(), machine),
      checkpoints_(options_, machine, clock),
      writer_(options_, log, clock),
      random_(options.core.random_seed) {}

Node::~Node() { Stop(); }

void Node::SetScheduler(std::function<void(bool)> schedule_apply) {
  schedule_apply_ = std::move(schedule_apply);
}

Status Node::Start() {
  const CoreOptions& core_options = options_.core;
  bool alone = false;
  {
    MutexLock lock(core_mu_);
    KIWI_ASSIGN_OR_RETURN(const InitialState initial, log_->GetInitialState());
    written_hard_state_ = initial.hard_state;
    writer_.NoteSynced(log_->LastIndex());  // opening the log has synced what it found
    KIWI_ASSIGN_OR_RETURN(core_, Core::Create(core_options, &fetcher_));
    TakeMembership(core_->membership());
    if (const std::vector<NodeId> others = Others(membership_, core_options.id);
        peers_ == nullptr && !others.empty()) {
      core_.reset();
      return {StatusCode::kConfig,
              "node " + std::to_string(core_options.id) +
                  " cannot reach its cluster, because raft.port is not set (its log names node " +
                  std::to_string(others.front()) +
                  " as another member); set raft.port as it was, or start with an empty data "
                  "directory"};
    }
    applied_index_ = core_options.applied;
    KIWI_ASSIGN_OR_RETURN(const Term applied_term, log_->TermAt(core_options.applied));
    applied_term_ = applied_term;
    alone = core_->votes_alone();
    tick_base_ns_ = clock_->MonotonicNs();
    meter_.Begin(tick_base_ns_);
    log_maybe_truncated_ = core_->log_maybe_truncated();
    log_identity_verified_ = alone || MembershipNamesLog();
    if (!log_identity_verified_ && membership_.index == 0) first_term_ = core_->term();
    log_used_ = core_->term() > first_term_;
    if (alone) (void)core_->Campaign();  // what holds it up passes: ticks try again
    if (peers_ != nullptr) peers_->MembersChanged(membership_);
  }
  KIWI_RETURN_IF_ERROR(StartThread("kiwi-log", &log_thread_, [this] { LogThread(); }));
  KIWI_RETURN_IF_ERROR(
      checkpoints_.Start([this](const SnapshotMeta& meta) { return CheckpointWritten(meta); },
                         [this] { schedule_apply_(false); }));
  KIWI_RETURN_IF_ERROR(StartThread("kiwi-tick", &tick_thread_, [this] { TickThread(); }));
  if (alone) KIWI_RETURN_IF_ERROR(ServeAlone());
  if (peers_ == nullptr) return {};
  return fetcher_.Start([this] { OnEntriesFetched(); });
}

Status Node::ServeAlone() {
  const LogIndex replay_from = applied_index();
  for (;;) {
    if (storage_failed()) {
      return {StatusCode::kIo, "cannot write this node's vote to the Raft log: " + storage_error()};
    }
    if (writer_.Acquire()) DriveLog(LogOwner::kLifecycle);
    ApplyFor(kNoBudget, MayBlock::kYes);
    {
      MutexLock lock(core_mu_);
      UpdateReadAllowed();
      if (!core_->votes_alone()) return {};  // the log held a change that lets others vote
      if (ReadAllowed() && applied_index() >= core_->last_index()) break;
    }
    if (!is_leader()) std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  KIWI_LOG(kInfo, "this node leads, as the only voter node={} applied={} replayed={}", id(),
           applied_index(), applied_index() - replay_from);
  return {};
}

void Node::Stop() {
  if (stopping_.exchange(true)) return;
  {
    MutexLock lock(core_mu_);
    if (core_ == nullptr) return;  // it was never started
  }
  std::vector<Proposal*> waiting;
  queue_.TakeAll(&waiting);
  FailAll(&waiting, ProposalError::kShutdown);
  std::vector<ReadWaiter*> reads;
  {
    MutexLock lock(core_mu_);
    FailForwarded();
    reads_.TakeAll(&reads);
  }
  for (ReadWaiter* read : reads) read->ReadRefused();
  writer_.Wake();
  if (tick_thread_.joinable()) tick_thread_.join();
  checkpoints_.Stop();
  if (log_thread_.joinable()) {
    log_thread_.join();
    FinishLog();
  }
  fetcher_.Stop();
  queue_.Close();
  {
    MutexLock lock(core_mu_);
    RefuseWaiting(ProposalError::kShutdown);
    FailForwarded();  // Fails the proposals that were being batched meanwhile.
  }
  FinishApplying();
  if (!storage_failed()) {
    const Status s = log_->Sync();
    stopped_clean_ = s.ok();
    if (!s.ok()) {
      KIWI_LOG(kError, "cannot sync the Raft log at shutdown error=\"{}\"", s.ToString());
    }
  }
  std::deque<InFlight> lost;
  {
    MutexLock lock(core_mu_);
    lost.swap(in_flight_);
  }
  for (InFlight& entry : lost) FailAll(&entry.proposals, ProposalError::kUnknown);
}

// Writes the batched entries and keeps the log, which ends all batching. A failed disk may have it
// instead.
void Node::FinishLog() {
  for (;;) {
    if (writer_.Acquire()) {
      if (storage_failed() || !LogWanted()) return;
      DriveLog(LogOwner::kLifecycle);
    } else if (has_failed_work_.load()) {
      return;
    } else {
      std::this_thread::sleep_for(std::chrono::milliseconds(1));  // the owner sees that we stop
    }
  }
}

// What is committed of this node's own clients is applied, whoever was to do it: the log fetcher
// that had still to read it, or a loop that is not asked any more. The rest the next start applies.
void Node::FinishApplying() {
  {
    MutexLock lock(core_mu_);
    core_->OnEntriesFetched();  // from now on they are read at once
  }
  for (;;) {
    ApplyFor(kNoBudget, MayBlock::kYes);
    apply_mu_.Lock();  // whoever applies now has done so then
    bool left = !applying_.empty();
    apply_mu_.Unlock();
    MutexLock lock(core_mu_);
    if (!in_flight_.empty() && in_flight_.front().index <= core_->commit_index()) TakeReadys();
    left = left || !committed_.empty();
    if (!left) return;
  }
}

void Node::FailAll(std::vector<Proposal*>* proposals, ProposalError error) {
  for (Proposal* proposal : *proposals) proposal->Failed(error);
  proposals->clear();
}

void Node::Propose(Proposal* proposal) {
  ProposalError error = ProposalError::kShutdown;
  if (!stopping_.load(std::memory_order_relaxed)) {
    if (storage_failed()) {
      error = ProposalError::kStorage;
    } else if (proposal->records().size() > kProposalBytesMax) [[unlikely]] {
      error = ProposalError::kTooLarge;
    } else if (queue_.Push(proposal)) {
      return;
    }
  }
  proposal->Failed(error);
}

void Node::Kick(MayBlock may_block) {
  if (!queue_.Has(ProposalQueue::Bulk::kLeave)) return;
  // The owner looks at the queue once more after it lets go, so a busy log needs no wake-up.
  if (fsync_mode() == FsyncMode::kAlways && !writer_.quick()) {
    return WakeLog();
  }
  if (!writer_.Acquire()) return;
  DriveLog(LogOwner::kProposer);
  ApplyCommitted(may_block);
}

void Node::ApplyCommitted(MayBlock may_block) {
  ApplyFor(may_block == MayBlock::kYes ? kApplyNs : kLoopApplyNs, may_block);
}

void Node::ApplyFor(int64_t budget_ns, MayBlock may_block) {
  ApplyBudget budget(budget_ns);
  apply_wanted_.store(true);
  while (apply_wanted_.load()) {
    if (!apply_mu_.TryLock()) return;  // the holder looks at apply_wanted_ after it lets go
    apply_wanted_.store(false);
    bool left_for_worker = false;
    bool freeze_left = false;  // entries need not wait for it
    for (;;) {
      freeze_left = !MaybeBeginCheckpoint(may_block);
      if (applying_.empty()) {
        MutexLock lock(core_mu_);
        applying_.swap(committed_);
      }
      if (applying_.empty()) break;
      left_for_worker = budget.Spent() || !ApplyOne(applying_.front(), may_block);
      if (left_for_worker) break;
      applying_.pop_front();
      if (lower_waits_.exchange(false)) writer_.Wake();
    }
    PendingActions actions;
    {
      MutexLock lock(core_mu_);
      core_->OnApplied(applied_index());
      // Alone there may be more to take: the core hands out what is committed in portions.
      if (peers_ != nullptr || core_->HasReady()) {
        actions = ProcessReady();
      } else {
        actions.log = BeginLeading();
        UpdateReadAllowed();
      }
    }
    // What has become committed by it is applied in the next round.
    if (std::exchange(actions.apply, false)) apply_wanted_.store(true);
    apply_mu_.Unlock();
    Dispatch(actions);
    if (left_for_worker || freeze_left) schedule_apply_(false);
    if (left_for_worker) return;
  }
}

bool Node::ApplyOne(Committed& committed, MayBlock may_block) {
  if (may_block == MayBlock::kNo && (!committed.ours || committed.origin.slow)) return false;
  if (committed.stage) {
    InstallSnapshot(committed);
    return true;
  }
  const Entry& entry = committed.entry;
  if (entry.index <= applied_index()) return true;  // contained in the snapshot that came before it
  KIWI_CHECK(entry.index == applied_index() + 1, "entries must be applied in order, each once");
  if (entry.type == EntryType::kConfChange) {
    ApplyConfChange(entry);
  } else if (!entry.bytes().empty()) {
    std::string_view bytes = entry.bytes();
    Envelope envelope;
    Status status = ReadEnvelope(&bytes, &envelope);
    if (status.ok() && envelope.feature_level > options_.feature_level) {
      status = {StatusCode::kSerialization,
                "the entry needs feature level " + std::to_string(envelope.feature_level) +
                    ", but this build supports only " + std::to_string(options_.feature_level) +
                    ": start the newer build again"};
    }
    if (status.ok()) entry_clock_.Observe(envelope.time);
    const uint64_t start = Ticks::Now();
    if (!envelope.traces.empty() && !mid_entry_) [[unlikely]]
      LogApplying(envelope, entry.index, id());
    if (status.ok()) {
      status = machine_->Apply(entry, committed.origin.proposals, may_block);
      mid_entry_ = status.code() == StatusCode::kBusy;
      if (mid_entry_) return false;
    }
    apply_times_.Record(Ticks::ToNs(start, Ticks::Now()));
    if (!envelope.traces.empty()) [[unlikely]]
      LogApplied(envelope, entry.index, id());
    if (!status.ok()) {
      KIWI_LOG(kError,
               "cannot apply a committed entry, stopping this node before its data diverge "
               "index={} error=\"{}\"",
               entry.index, status.ToString());
      KIWI_CHECK(false, "a committed entry cannot be applied by this build: refusing to diverge");
    }
  }
  applied_term_.store(entry.term, std::memory_order_relaxed);
  applied_index_.store(entry.index, std::memory_order_release);
  ++since_checkpoint_.entries;
  since_checkpoint_.bytes += entry.bytes().size();
  return true;
}

void Node::UpdateReadAllowed() {
  const uint64_t end = core_->LeaseEndTick();
  const bool lease = end == kNoLimit || read_mode_.load() == ReadMode::kLease ? end != 0 : false;
  if (lease && !was_leader_) read_barrier_ = core_->commit_index();
  was_leader_ = lease;
  int64_t until_ns = 0;
  if (lease && applied_index() >= read_barrier_) {
    if (end == kNoLimit) {
      until_ns = membership_.learners.empty() ? kAlways : kWhileVotingAlone;
    } else {
      // Tick n is never counted before its time, so a lease that began at it began no later.
      until_ns = tick_base_ns_ + static_cast<int64_t>(end) * options_.tick_ms * 1'000'000;
    }
  }
  read_until_ns_.store(until_ns, std::memory_order_release);
}

std::string Node::storage_error() const {
  if (checkpoints_.log_full() && checkpoints_.failed()) {
    return "the Raft log has reached raft.log-max-bytes, and checkpoints, which shorten it, fail";
  }
  MutexLock lock(core_mu_);
  return storage_status_.ok() ? "" : storage_status_.ToString();
}

ClusterStats Node::GetStats() const {
  ClusterStats stats;
  {
    MutexLock lock(core_mu_);
    stats = meter_.stats();
  }
  stats.sync.Add(writer_.sync_times());
  stats.apply.Add(apply_times_);
  return stats;
}

NodeStatus Node::GetStatus() const {
  NodeStatus status;
  {
    MutexLock lock(core_mu_);
    status.id = core_->id();
    status.leader = core_->leader();
    status.role = retired_.load() ? Role::kFollower : core_->role();  // it campaigns no more
    status.term = core_->term();
    status.first_index = core_->first_index();
    status.last_index = core_->last_index();
    status.commit_index = core_->commit_index();
    status.membership = membership_;
    status.peers = core_->GetProgress();
    status.log_maybe_truncated = core_->log_maybe_truncated();
    if (!storage_status_.ok()) status.storage_error = storage_status_.ToString();
  }
  status.applied_index = applied_index();
  status.log_identity_verified = log_identity_verified();
  if (Result<SnapshotMeta> snapshot = log_->GetSnapshot(); snapshot.ok()) {
    status.snapshot_index = snapshot->index;
  }
  status.log_bytes = log_->SizeBytes();
  status.entries_proposed = entries_proposed_.load();
  status.log_writes = writer_.writes();
  status.log_syncs = writer_.syncs();
  status.proposals_waiting = queue_.size();
  status.forwards_under_way = forwarder_.under_way().bytes();
  const Checkpointer::Stats checkpoints = checkpoints_.stats();
  status.checkpoints = checkpoints.done;
  status.checkpoint_running = checkpoints.running;
  status.checkpoint_ok = checkpoints.ok;
  status.last_checkpoint_unix_ms = checkpoints.last_unix_ms;
  return status;
}

}  // namespace kiwi::raft
