#include "raft/node/node.h"

#include <chrono>

#include "base/log.h"
#include "base/thread.h"

namespace kiwi::raft {

Node::Node(const NodeOptions& options, Storage* log, std::function<Status()> resume_log,
           std::function<Status()> flush_log, StateMachine* machine, Clock* clock)
    : options_(options),
      log_(log),
      fetcher_(log),
      entry_clock_(clock, options.clock),
      checkpoints_(options_, machine, clock),
      writer_(options_, log, clock),
      reads_(options_, &applied_, clock),
      proposer_(options_, {.machine = machine,
                           .clock = clock,
                           .entry_clock = &entry_clock_,
                           .applied = &applied_,
                           .checkpoints = &checkpoints_,
                           .writer = &writer_}),
      driver_(options_, {.log = &fetcher_,
                         .clock = clock,
                         .entry_clock = &entry_clock_,
                         .applied = &applied_,
                         .proposer = &proposer_,
                         .reads = &reads_,
                         .writer = &writer_,
                         .schedule_apply = [this](bool fast) { schedule_apply_(fast); }}),
      poison_(options_, &driver_, &applied_, clock),
      applier_(options_, {.machine = machine,
                          .log = log,
                          .poison = &poison_,
                          .entry_clock = &entry_clock_,
                          .applied = &applied_,
                          .checkpoints = &checkpoints_,
                          .proposer = &proposer_,
                          .driver = &driver_,
                          .schedule_worker = [this] { schedule_apply_(false); }}),
      persister_(options_, {.log = log,
                            .resume_log = std::move(resume_log),
                            .flush_log = std::move(flush_log),
                            .clock = clock,
                            .writer = &writer_,
                            .checkpoints = &checkpoints_,
                            .proposer = &proposer_,
                            .driver = &driver_,
                            .applier = &applier_}),
      replicas_(options_, &driver_, &reads_, &writer_),
      handover_(options_, &driver_, &proposer_, clock) {}

void Node::SetPeers(Peers* peers) {
  peers_ = peers;
  proposer_.SetPeers(peers);
  replicas_.SetPeers(peers);
  poison_.SetPeers(peers);
}

Status Node::Start() {
  KIWI_RETURN_IF_ERROR(driver_.Open(peers_));
  if (Status opened = applier_.Open(); !opened.ok() && !poison_.holds()) return opened;
  KIWI_RETURN_IF_ERROR(persister_.Start(peers_));
  KIWI_RETURN_IF_ERROR(checkpoints_.Start(
      {.sync_log = [this](LogIndex index) { persister_.AwaitSynced(index); },
       .written = [this](const SnapshotMeta& meta) { return persister_.OnCheckpointWritten(meta); },
       .schedule_apply = [this] { schedule_apply_(false); },
       .resume_writes = [this] { writer_.Wake(); }}));
  KIWI_RETURN_IF_ERROR(StartThread("kiwi-tick", &tick_thread_, [this] { RunTicks(); }));
  KIWI_RETURN_IF_ERROR(ServeAlone());
  if (peers_ == nullptr) return {};
  return fetcher_.Start([this] { driver_.Update([](Core& core) { core.OnEntriesFetched(); }); });
}

// Returns once this node leads and has applied its log, or as soon as it is not the only voter or
// needs an operator. On a full disk it returns once reads can be served; the node leads when there
// is space again.
Status Node::ServeAlone() {
  const LogIndex replay_from = applied_index();
  for (;;) {
    bool alone = false;
    LogIndex last_index = 0;
    driver_.Inspect([&](const Core& core, const Membership&) {
      // A node under repair may have received a snapshot from when it was the only voter.
      alone = core.votes_alone() && !core.log_maybe_truncated();
      last_index = core.last_index();
    });
    if (!alone || driver_.retired() || poison_.waits()) return {};
    if (const Status failure = driver_.storage_status(); !failure.ok()) {
      if (failure.code() != StatusCode::kNoSpace)
        return failure.WithContext("cannot write this node's vote to the Raft log");
      driver_.Update([](Core& core) { core.CommitAlone(); });
      if (ReadAllowed() && applied_index() >= reads_.commit_index()) return {};
    } else if (is_leader() && ReadAllowed() && applied_index() >= last_index) {
      break;
    }
    persister_.Flush();
    applier_.ApplyAll();
    if (!is_leader() || poison_.holds()) std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  KIWI_LOG(kInfo, "this node leads, as the only voter node={} applied={} replayed={}", id(),
           applied_index(), applied_index() - replay_from);
  return {};
}

void Node::RunTicks() {
  while (!driver_.stopping()) {
    std::this_thread::sleep_for(std::chrono::milliseconds(options_.core.tick_ms));
    if (driver_.Tick()) applier_.RequestCheckpoint(MayBlock::kNo);
    const bool disk_works = !storage_failed() && writer_.sync_age_ns() < options_.leader_wait_ns();
    proposer_.Tick(/*catching_up=*/disk_works && applied_index() < reads_.commit_index());
    handover_.Tick(short_of_space());
    poison_.Tick();
  }
}

void Node::Stop() {
  proposer_.SetRefusal(ProposalError::kShutdown);
  if (!driver_.Stop()) return;
  proposer_.FailPending(ProposalError::kShutdown);
  if (tick_thread_.joinable()) tick_thread_.join();
  checkpoints_.Stop();
  persister_.Stop();

  // From now on the core reads entries itself, so that this thread can apply all that are committed.
  fetcher_.Stop();
  driver_.Update([](Core& core) { core.OnEntriesFetched(); });
  applier_.ApplyAll();
  if (!storage_failed()) {
    const Status status = log_->Sync();
    stopped_clean_ = status.ok();
    if (!status.ok())
      KIWI_LOG(kError, "cannot sync the Raft log at shutdown error=\"{}\"", status.ToString());
  }
  proposer_.FailPending(ProposalError::kShutdown);
  proposer_.AbandonAppended();
}

std::string Node::storage_error() const {
  const Status status = driver_.storage_status();
  if (!status.ok() && status.code() != StatusCode::kNoSpace) return status.ToString();
  if (!status.ok())
    return "the disk is full; enlarge it, or remove other files: " + status.ToString();
  if (!short_of_space()) return {};
  return checkpoints_.disk_full()
             ? "the disk is almost out of space; enlarge it, remove other files, or delete keys"
             : "the Raft log is near raft.log-max-bytes, and checkpoints, which shorten it, fail";
}

bool Node::FreshWithin(int64_t staleness_ns) {
  const ReadIndexTracker::Freshness freshness = reads_.CheckFreshness(staleness_ns);
  if (freshness == ReadIndexTracker::Freshness::kRefreshDue && !driver_.stopping() &&
      !driver_.retired()) {
    driver_.Update([this](Core&) { reads_.Refresh(); });
  }
  return freshness != ReadIndexTracker::Freshness::kStale;
}

Membership Node::membership() const {
  Membership copy;
  driver_.Inspect([&copy](const Core&, const Membership& membership) { copy = membership; });
  return copy;
}

std::optional<Member> Node::FindMember(NodeId id) const {
  std::optional<Member> found;
  driver_.Inspect([&](const Core&, const Membership& membership) {
    if (const Member* const member = membership.Find(id)) found = *member;
  });
  return found;
}

ClusterStats Node::GetStats() const {
  ClusterStats stats = driver_.stats();
  stats.sync.Add(writer_.sync_times());
  stats.apply.Add(applier_.apply_times());
  return stats;
}

NodeStatus Node::GetStatus() const {
  NodeStatus status;
  driver_.Inspect([&status](const Core& core, const Membership& membership) {
    status.id = core.id();
    status.leader = core.leader();
    status.role = core.role();
    status.term = core.term();
    status.first_index = core.first_index();
    status.last_index = core.last_index();
    status.last_term = core.log().LastTerm();
    status.commit_index = core.commit_index();
    status.membership = membership;
    status.peers = core.GetProgress();
    status.log_maybe_truncated = core.log_maybe_truncated();
    status.diverged = core.diverged();
    if (status.diverged) status.leader = kNoNode;
  });
  status.storage_error = storage_error();
  status.applied_index = applied_index();
  status.stuck = poison_.holds();
  status.repairing = status.log_maybe_truncated || damage_.unhealed.load();
  status.damage_found = damage_.found.load();
  status.scrubs = damage_.scrubs.load();
  if (const Result<SnapshotMeta> snapshot = log_->GetSnapshot(); snapshot.ok())
    status.snapshot_index = snapshot->index;
  status.log_bytes = log_->SizeBytes();
  status.entries_proposed = proposer_.entries_proposed();
  status.log_writes = writer_.writes();
  status.log_syncs = writer_.syncs();
  status.proposals_waiting = proposer_.queue().size();
  status.forwarded_bytes = proposer_.forwarded_bytes();
  const CheckpointScheduler::Stats checkpoints = checkpoints_.stats();
  status.checkpoints = checkpoints.done;
  status.checkpoint_running = checkpoints.running;
  status.checkpoint_ok = checkpoints.ok;
  status.last_checkpoint_unix_ms = checkpoints.last_unix_ms;
  return status;
}

}  // namespace kiwi::raft
