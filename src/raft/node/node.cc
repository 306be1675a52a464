#include "raft/node/node.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <memory>

#include "base/log.h"
#include "base/thread.h"
#include "raft/node/hold_monitor.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
namespace {

// A read that only reports whether it may run. It deletes itself once it is answered.
class BarrierRead final : public ReadWaiter {
 public:
  explicit BarrierRead(std::function<void(Status)> done) : done_(std::move(done)) {}

 private:
  void ReadReady(ReadProof /*proof*/) override { Finish({}); }
  void ReadRefused() override {
    Finish({StatusCode::kBusy, "this node reaches no leader with a quorum, or lags behind it"});
  }
  void Finish(Status status) {
    const std::unique_ptr<BarrierRead> self(this);
    done_(std::move(status));
  }

  const std::function<void(Status)> done_;
};

}  // namespace

Node::Node(const NodeOptions& options, Storage* log, std::function<Status()> resume_log,
           std::function<Status()> flush_log, StateMachine* machine, Clock* clock)
    : options_(options),
      log_(log),
      runtime_(clock,
               [this] {
                 const LogIndex before = applied_index();
                 applier_.ApplyCommitted(MayBlock::kYes);
                 return applied_index() != before;
               }),
      fetcher_(log),
      entry_clock_(clock, options.clock),
      checkpoints_(options_, machine, clock),
      writer_(options_, log, clock),
      reads_(options_, machine, &applied_, clock),
      proposer_(options_, {.machine = machine,
                           .clock = clock,
                           .entry_clock = &entry_clock_,
                           .applied = &applied_,
                           .checkpoints = &checkpoints_,
                           .writer = &writer_,
                           .runtime = &runtime_}),
      driver_(options_, {.log = &fetcher_,
                         .clock = clock,
                         .entry_clock = &entry_clock_,
                         .applied = &applied_,
                         .proposer = &proposer_,
                         .reads = &reads_,
                         .writer = &writer_,
                         .progress = &progress_,
                         .schedule_apply = [this](bool fast) { schedule_apply_(fast); },
                         .has_listeners = [this] { return has_listeners_(); },
                         .on_leader = [this] { on_leader_(); },
                         .on_leasing = [this] { tick_thread_.Wake(); },
                         .on_activity = [this] { tick_thread_.NoteActivity(); }}),
      poison_(options_, &driver_, &applied_, clock, &runtime_),
      applier_(options_, {.machine = machine,
                          .log = log,
                          .poison = &poison_,
                          .entry_clock = &entry_clock_,
                          .applied = &applied_,
                          .checkpoints = &checkpoints_,
                          .proposer = &proposer_,
                          .driver = &driver_,
                          .runtime = &runtime_,
                          .schedule_worker = [this] { schedule_apply_(false); },
                          .release_log = std::bind_front(&LogPersister::Release, &persister_)}),
      persister_(options_, {.log = log,
                            .resume_log = std::move(resume_log),
                            .flush_log = std::move(flush_log),
                            .clock = clock,
                            .writer = &writer_,
                            .checkpoints = &checkpoints_,
                            .proposer = &proposer_,
                            .driver = &driver_,
                            .applier = &applier_,
                            .applied = &applied_,
                            .progress = &progress_}),
      replicas_(options_, &driver_, &writer_, &runtime_),
      handover_(options_, &driver_, &progress_, clock) {}

void Node::SetPeers(Peers* peers) {
  peers_ = peers;
  proposer_.SetPeers(peers);
  replicas_.SetPeers(peers);
  poison_.SetPeers(peers);
}

Status Node::Open() {
  KIWI_RETURN_IF_ERROR(driver_.Open(peers_));
  if (Status opened = applier_.Open(); !opened.ok() && !poison_.holds()) return opened;
  KIWI_RETURN_IF_ERROR(persister_.Start(peers_));
  KIWI_RETURN_IF_ERROR(checkpoints_.Start(
      {.sync_log = [this](LogIndex index) { return persister_.AwaitSynced(index); },
       .written = std::bind_front(&LogPersister::OnCheckpointWritten, &persister_),
       .log_has_readers =
           [this](const SnapshotMeta& meta) {
             return meta.membership.members.size() > 1 || persister_.archived() != 0;
           },
       .schedule_apply = [this] { schedule_apply_(false); },
       .resume_writes = [this] { writer_.Wake(); }}));
  KIWI_RETURN_IF_ERROR(tick_thread_.StartLoop([this] { RunTicks(); }));
  return fetcher_.Start([this] { driver_.Update([](Core& core) { core.OnEntriesFetched(); }); });
}

// If the disk is full, this returns as soon as reads can be served; the node becomes leader once
// there is space again.
Result<bool> Node::ServeAlone(int64_t patience_ms) {
  const runtime::Deadline deadline = runtime::System().After(patience_ms * 1ms);
  for (;;) {
    bool alone = false;
    LogIndex last_index = 0;
    driver_.Inspect([&](const Core& core, const Membership&) {
      // A node that is recovering lost entries must not assume that it is the sole voter: other
      // voters may have joined after its snapshot was taken.
      alone = core.votes_alone() && !core.log_maybe_truncated();
      last_index = core.last_index();
    });
    if (!alone || driver_.retired() || poison_.waits()) return true;
    if (const Status failure = driver_.storage_status(); !failure.ok()) {
      if (failure.code() != StatusCode::kNoSpace)
        return failure.WithContext("cannot write this node's vote to the Raft log");
      driver_.Update([](Core& core) { core.CommitAlone(); });
      if (ReadAllowed() && applied_index() >= reads_.commit_index()) return true;
    } else if (is_leader() && ReadAllowed() && applied_index() >= last_index) {
      break;
    }
    if (deadline.expired()) return false;
    persister_.Flush();
    const LogIndex applied = applied_index();
    applier_.ApplyCommitted(MayBlock::kYes);
    if (applied_index() == applied) deadline.Pause(1ms);
  }
  KIWI_LOG(kInfo, "this node leads, as the only voter node={} applied={} replayed={}", id(),
           applied_index(), applied_index() - options_.core.applied);
  return true;
}

bool Node::AwaitTick() {
  if (storage_failed() || poison_.holds()) tick_thread_.NoteActivity();
  if (tick_thread_.Idle())
    return tick_thread_.Sleep(runtime::Duration(std::max(kNsPerMs, driver_.NsUntilDeadline())));
  const int64_t end_ns = SystemClock().MonotonicNs() + options_.tick_ns();
  for (int64_t ns = options_.tick_ns(); ns > 0; ns = end_ns - SystemClock().MonotonicNs()) {
    if (driver_.WatchLeases()) ns = std::min(ns, HoldMonitor::kPulseNs);
    if (!tick_thread_.Sleep(runtime::Duration(ns))) return false;
  }
  return true;
}

void Node::RunTicks() {
  ObserveProgress();  // Or a pause of the process before the first tick would go unnoticed.
  while (AwaitTick()) {
    if (driver_.Tick() && options_.log_on_disk) applier_.RequestCheckpoint(MayBlock::kNo);
    ObserveProgress();
    const bool disk_works = !storage_failed() && !progress_.behind_disk();
    proposer_.Tick(/*catching_up=*/disk_works && applied_index() < reads_.commit_index());
    handover_.Tick(short_of_space());
    poison_.Tick();
  }
}

void Node::ObserveProgress() {
  const int64_t now_ns = runtime_.NowNs();
  const std::optional<int64_t> busy_since_ns = writer_.busy_since_ns();
  ProgressWatch::Sample sample{
      .now_ms = now_ns / kNsPerMs,
      .disk_work = busy_since_ns ? static_cast<uint64_t>(*busy_since_ns) : writer_.writes()};
  driver_.Inspect([&](const Core& core, const Membership&) {
    const bool unwritten = core.log().persisted() < core.last_index() && !storage_failed();
    sample.disk_busy = busy_since_ns || unwritten;
    sample.waits_for_disk = core.WaitsForDisk();
    // An election, a failed log and a long command are other outages, with their own answers.
    const bool uncommitted =
        core.commit_index() < core.last_index() && core.log().LastTerm() == core.term();
    sample.writes_wait = (uncommitted || proposer_.HasWork()) && driver_.HearsLeader(now_ns) &&
                         !storage_failed() && applied_index() >= core.commit_index();
    sample.commits = core.commit_index() + core.term();
  });
  if (sample.disk_busy) tick_thread_.NoteActivity();
  if (!tick_thread_.Idle()) sample.next_ms = sample.now_ms + options_.core.tick_ms;
  progress_.Observe(sample);
}

void Node::StopWithCheckpoint(int64_t patience_ms, FunctionRef<bool()> hurried) {
  if (stopped_clean() && !poison_.holds())
    checkpoints_.Finish(patience_ms, hurried, [this] { applier_.BeginDueCheckpoint(); });
  Stop();
  if (stopped_clean() && !storage_failed()) persister_.Compact();
}

void Node::Stop() {
  Close();
  checkpoints_.Stop();
}

void Node::Close() {
  proposer_.SetRefusal(ProposalError::kShutdown);
  if (!driver_.Stop()) return;
  proposer_.FailPending(ProposalError::kShutdown);
  tick_thread_.Stop();
  checkpoints_.Close();
  persister_.Stop();

  // Stop the background fetcher. The core then reads the log synchronously, so that this thread can
  // apply the entries whose clients wait here. The rest of a replay would serve nobody.
  fetcher_.Stop();
  driver_.Update([](Core& core) { core.OnEntriesFetched(); });
  applier_.StopAfter(proposer_.last_proposed());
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
  if (cold_store_failed())
    return "the disk of storage.tier-dir is full or failing; repair or enlarge it, or delete keys";
  return checkpoints_.disk_full()
             ? "the disk is almost out of space; enlarge it, remove other files, or delete keys"
             : "the Raft log is near raft.log-max-bytes, and checkpoints, which shorten it, fail";
}

Status Node::ProvideCheckpoint(LogIndex index) {
  if (options_.log_on_disk) return {};
  Status status = checkpoints_.Provide(index);
  if (status.code() == StatusCode::kBusy) schedule_apply_(false);
  return status;
}

runtime::Future<Status> Node::ReadBarrier() {
  runtime::Future<Status> passed;
  AwaitRead(std::make_unique<BarrierRead>(passed.Completion()).release());
  return passed;
}

bool Node::FreshWithin(int64_t staleness_ns) {
  return KeepFresh(reads_.CheckFreshness(staleness_ns));
}

// A node that cannot write its log falls behind, so it does not rely on a lease.
bool Node::LeaseCovers(HashSlots slots) {
  return !storage_failed() && KeepFresh(reads_.CheckLease(slots));
}

int64_t Node::StopLeasing() {
  const std::optional<int64_t> asked_ns = reads_.StopLeasing();
  // The leader's hold is longer than the lease, by up to two ticks and the drift of its clock.
  return asked_ns ? *asked_ns + 2 * (int64_t{kReadLeaseMsMax} * kNsPerMs + options_.tick_ns()) : 0;
}

bool Node::KeepFresh(ReadIndexTracker::Freshness freshness) {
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
  if (const Result<SnapshotMeta> snapshot = log_->GetSnapshot();
      snapshot.ok() && options_.log_on_disk)
    status.checkpoint_index = snapshot->index;
  status.log_bytes = log_->SizeBytes();
  status.entries_proposed = proposer_.entries_proposed();
  status.log_writes = writer_.writes();
  status.log_syncs = writer_.syncs();
  status.proposals_waiting = proposer_.queue().size();
  status.forwarded_bytes = proposer_.forwarded_bytes();
  const CheckpointScheduler::Stats checkpoints = checkpoints_.stats();
  status.checkpoints = checkpoints.succeeded;
  status.checkpoint_running = checkpoints.running;
  status.checkpoint_ok = checkpoints.ok;
  status.last_checkpoint_unix_ms = checkpoints.last_unix_ms;
  status.replay_ns = checkpoints.replay_ns;
  return status;
}

// --- Statistics ---

namespace {

constexpr std::pair<Role, std::string_view> kRoleLabels[] = {{Role::kFollower, "follower"},
                                                             {Role::kPreCandidate, "pre-candidate"},
                                                             {Role::kCandidate, "candidate"},
                                                             {Role::kLeader, "leader"}};

void AddLogStats(const NodeStatus& status, const metrics::Rows& rows) {
  rows.Field("node_id", status.id);
  for (const auto& [role, name] : kRoleLabels) {
    if (role == status.role) rows.Field("role", name);
    rows.With("role", name)
        .Gauge({"kiwi_raft_role", "1 for the node's current role, 0 for the others."},
               role == status.role);
  }
  rows.Gauge("leader_id", {"kiwi_raft_leader", "Node id of the leader; 0 if none is known."},
             status.leader);
  rows.Gauge("term", {"kiwi_raft_term", "Current term."}, status.term);
  rows.Gauge("first_index", {"kiwi_raft_log_first_index", "Index of the first entry in the log."},
             status.first_index);
  rows.Gauge("last_index", {"kiwi_raft_log_last_index", "Index of the last entry in the log."},
             status.last_index);
  rows.Gauge("commit_index",
             {"kiwi_raft_commit_index",
              "Index of the last entry known to be committed; its rate is the commit rate."},
             status.commit_index);
  rows.Gauge(
      "applied_index",
      {"kiwi_raft_applied_index", "Index of the last applied entry; its rate is the apply rate."},
      status.applied_index);
  rows.Gauge("checkpoint_index",
             {"kiwi_raft_checkpoint_index", "Index of the last durable checkpoint."},
             status.checkpoint_index);
  rows.Gauge("log_bytes", {"kiwi_raft_log_bytes", "Size of the log."}, status.log_bytes);
  rows.Counter("entries_proposed",
               {"kiwi_raft_entries_proposed_total", "Entries created from clients' writes."},
               status.entries_proposed);
  rows.Counter("log_writes", {"kiwi_raft_log_writes_total", "Batches written to the log."},
               status.log_writes);
  rows.Counter("log_syncs",
               {"kiwi_raft_log_syncs_total", "Syncs of the log, with or without a write."},
               status.log_syncs);
  rows.Gauge("proposals_waiting",
             {"kiwi_raft_proposals_waiting", "Proposals waiting to become part of an entry."},
             status.proposals_waiting);
  rows.Gauge({"kiwi_raft_forwarded_bytes", "Size of the writes being forwarded to the leader."},
             status.forwarded_bytes);
  rows.Field("voters", fmt::format("{}", fmt::join(status.membership.voters, ",")));
  rows.Field("learners", fmt::format("{}", fmt::join(status.membership.learners, ",")));
  rows.Field("feature_level", status.membership.FeatureLevel());
}

void AddDiskStats(const NodeStatus& status, const metrics::Rows& rows) {
  rows.Counter("checkpoints", {"kiwi_raft_checkpoints_total", "Checkpoints that became durable."},
               status.checkpoints);
  rows.Field("checkpoint_running", status.checkpoint_running ? "yes" : "no");
  rows.Gauge({"kiwi_raft_checkpoint_running", "1 while a checkpoint is being written."},
             status.checkpoint_running);
  rows.Field("checkpoint_ok", status.checkpoint_ok ? "yes" : "no");
  rows.Gauge("replay_estimate_ms",
             {"kiwi_raft_replay_estimate_seconds",
              "Estimated time for which a restart would replay the log, after loading the "
              "checkpoint.",
              metrics::kFromMs},
             status.replay_ns / kNsPerMs);
  rows.Field("storage_error", status.storage_error);
  rows.Gauge({"kiwi_raft_stuck",
              "1 while the node applies no commands because a poison record crashes or hangs it."},
             status.stuck);
  rows.Gauge(
      "repairing",
      {"kiwi_raft_repairing",
       "1 while the node has a damaged file, or may have lost data and therefore does not vote."},
      status.repairing);
  rows.Counter("damage_found",
               {"kiwi_raft_damage_found_total",
                "Times that damage was found in the data directory, at the start or since."},
               status.damage_found);
  rows.Counter("scrubs",
               {"kiwi_raft_scrubs_total",
                "Passes in which the log and the checkpoint were read from the disk and checked."},
               status.scrubs);
}

void AddConsensusStats(const ClusterStats& stats, const metrics::Rows& rows) {
  rows.Histogram({"kiwi_raft_log_sync_seconds", "Time to write to the log and sync it."},
                 stats.sync);
  rows.Histogram({"kiwi_raft_commit_seconds",
                  "Time from creating an entry to its commit, on the leader; sampled."},
                 stats.commit);
  rows.Histogram({"kiwi_raft_apply_seconds", "Time to apply one entry."}, stats.apply);
  rows.Counter({"kiwi_raft_lease_held_seconds_total",
                "Time for which commits on this leader waited only for followers with read leases.",
                metrics::kFromNs},
               stats.lease_held_ns);
  rows.Counter(
      {"kiwi_raft_lease_backoffs_total",
       "Times that this leader began to refuse read leases to a follower that delayed writes."},
      stats.lease_backoffs);
  rows.Counter({"kiwi_raft_elections_total", "Elections started by this node."},
               stats.elections_begun);
  rows.Counter({"kiwi_raft_elections_won_total", "Elections won by this node."},
               stats.elections_won);
  rows.Counter({"kiwi_raft_leader_changes_total", "Times that this node learned of a new leader."},
               stats.leader_changes);
  rows.Histogram(
      {"kiwi_raft_leaderless_seconds",
       "Duration of each period without a leader, from the last contact with the old one."},
      stats.leaderless);
  rows.Counters(
      {"kiwi_raft_votes_total", "Replies of this node to vote requests, including pre-votes."},
      [&](metrics::Samples& samples) {
        samples.Add({{"answer", "granted"}}, stats.votes_granted);
        samples.Add({{"answer", "refused"}}, stats.votes_refused);
      });
  rows.Counters({"kiwi_raft_votes_received_total",
                 "Replies to this node's vote requests, including pre-votes."},
                [&](metrics::Samples& samples) {
                  samples.Add({{"answer", "granted"}}, stats.votes_received);
                  samples.Add({{"answer", "refused"}}, stats.refusals_received);
                });
  rows.Counters({"kiwi_raft_messages_total", "Raft messages between nodes."},
                [&](metrics::Samples& samples) {
                  for (size_t i = 1; i < kMessageTypes; ++i) {
                    const std::string_view type = MessageTypeName(static_cast<MessageType>(i));
                    if (stats.sent[i] > 0)
                      samples.Add({{"type", type}, {"direction", "out"}}, stats.sent[i]);
                    if (stats.received[i] > 0)
                      samples.Add({{"type", type}, {"direction", "in"}}, stats.received[i]);
                  }
                });
  rows.Histograms({"kiwi_raft_peer_replication_seconds",
                   "Time from creating an entry until a peer acknowledges it; on the leader."},
                  [&](metrics::Samples& samples) {
                    for (const auto& [peer, times] : stats.replication)
                      samples.Add({{"peer", std::to_string(peer)}}, times);
                  });
}

std::string_view FsyncModeName(FsyncMode mode) {
  if (mode == FsyncMode::kAlways) return "always";
  return mode == FsyncMode::kEverysec ? "everysec" : "no";
}

}  // namespace

void Node::AddStats(int64_t started_unix_ms, metrics::Report& out) {
  const metrics::Rows persistence(out, metrics::kInfoPersistence);
  const metrics::Rows rows =
      metrics::Rows(out, metrics::kInfoRaft | metrics::kPageRaft).With("node", id());
  if (!persistence && !rows) return;
  const NodeStatus status = GetStatus();
  const int64_t checkpoint_ms = status.last_checkpoint_unix_ms;
  persistence.Field("checkpoint_last_time",
                    (checkpoint_ms != 0 ? checkpoint_ms : started_unix_ms) / 1000);
  persistence.Field("aof_rewrite_in_progress", status.checkpoint_running);
  persistence.Field("aof_last_bgrewrite_status", status.checkpoint_ok ? "ok" : "err");
  persistence.Field("aof_rewrites", status.checkpoints);
  persistence.Field("aof_last_write_status", status.storage_error.empty() ? "ok" : "err");

  AddLogStats(status, rows);
  rows.Field("feature_level_supported", options_.feature_level);
  rows.Field("fsync", FsyncModeName(writer_.mode()));
  rows.Gauge(
      {"kiwi_raft_log_sync_age_seconds",
       "Time since the current sync of the log started; 0 if there is none.", metrics::kFromNs},
      writer_.sync_age_ns());
  AddDiskStats(status, rows);
  if (rows.in_info()) rows.Field("stuck_at", poison_.StuckAt());
  if (rows.in_metrics()) AddConsensusStats(GetStats(), rows);
}

}  // namespace kiwi::raft
