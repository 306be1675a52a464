#include "cluster/health/health_check.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "cluster/membership/impl.h"
#include "commands/scripting/lua/watch.h"
#include "engine/engine.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

using health::If;
using health::kFailsReads;
using health::kNodeFault;
using health::kNoEffect;
using health::kPassing;
using health::kUnready;
using health::Severity;

constexpr int64_t kHealthTickMs = 100;
constexpr int64_t kProbeIntervalMs = 500;  // A node that is not ready probes at every tick.
constexpr int64_t kStallMs = 3000;
// One entry can hold a script from every client, so on a saturated node requests complete in
// bursts.
constexpr int64_t kStallWhileApplyingMs = 10'000;
constexpr int64_t kNoLeaseMs = 10'000;
constexpr int64_t kShortRoundMs = 250;
// After a start, clients wait this long for the first contact with a leader.
constexpr int64_t kContactPauseMs = 300;

// Sends the caller's summary. Returns the reason why the member cannot accept writes as the leader,
// or an empty string.
constexpr rpc::Method<MemberHealth, std::string> kAskHealth{"members.health", 10s};

// --- the kinds of conditions ---

constexpr uint8_t kOutOfService = kUnready | kFailsReads | kNodeFault;
constexpr uint8_t kYields = kUnready | health::kSparesReads;

constexpr health::Kind kShuttingDown = {"shutting-down", Severity::kUnavailable,
                                        kUnready | kNodeFault | kPassing, "use another node"};
// The states of raft/identity/view.h usually bring their own remedy.
constexpr std::string_view kSeeStates = "docs/guides/conditions.md explains the state";
constexpr health::Kind kStates[] = {
    {"waiting", Severity::kUnavailable, kOutOfService | kPassing, kSeeStates},
    {"uninitialized", Severity::kUnavailable, kOutOfService | kPassing, kSeeStates},
    {"needs-recovery", Severity::kUnavailable, kOutOfService, kSeeStates},
    {"fenced", Severity::kUnavailable, kOutOfService, kSeeStates},
};
constexpr health::Kind kDisputed = {
    "disputed", Severity::kUnavailable, kYields | kNodeFault,
    "decide which data to keep, as docs/guides/recover.md#diverged-data says"};
constexpr health::Kind kLogDiverged = {"log-diverged", Severity::kUnavailable, kOutOfService,
                                       "run kiwi-ctl recover to see the options"};
constexpr health::Kind kStorageFailed = {
    "storage-failed", Severity::kUnavailable, kYields | kNodeFault,
    "repair or enlarge the disk, and the node continues by itself"};
// As in etcd, the node stays ready, so that clients can still read and delete keys.
constexpr health::Kind kDiskFull = {"disk-full", Severity::kUnavailable, kNoEffect,
                                    "enlarge the disk, remove other files, or delete keys"};
constexpr health::Kind kLogFull = {"log-full", Severity::kUnavailable, kYields | kNodeFault,
                                   "raise raft.log-max-bytes with CONFIG SET, and see in the log "
                                   "why checkpoints are slow or fail"};
// Admission answers PING with BUSY by itself, and stops doing so the moment the script ends.
constexpr health::Kind kBusy = {
    "busy", Severity::kUnavailable, kUnready | kNodeFault,
    "wait for the command, or end a script that has not written with SCRIPT KILL"};
// All nodes run the script, so a load balancer would find no better one.
constexpr health::Kind kSlowScript = {"slow-script", Severity::kUnavailable, kNoEffect,
                                      "wait for the script; SLOWLOG GET then shows it"};
constexpr health::Kind kLoading = {"loading", Severity::kUnavailable,
                                   kUnready | kFailsReads | kPassing,
                                   "kiwi-ctl status --wait returns once it has finished"};
constexpr health::Kind kCatchingUp = {"catching-up", Severity::kUnavailable, kUnready | kPassing,
                                      "kiwi-ctl status --wait returns once it has caught up"};
constexpr health::Kind kNoQuorum = {
    "no-quorum", Severity::kUnavailable, kUnready | kFailsReads | kPassing,
    "start the missing members, or repair the network; if they have moved, run kiwi-ctl address; "
    "if they are lost, run kiwi-ctl recover"};
constexpr std::string_view kHealCache =
    "start a node at the address of each missing voter, or repair the network, and the cache heals "
    "by itself; if an address is lost for good, run kiwi-ctl recover --empty";
constexpr std::string_view kFindStall =
    "check the disks and the network of the members that kiwi-ctl status shows behind";
constexpr health::Kind kReadsStalled = {"reads-stalled", Severity::kUnavailable,
                                        kUnready | kFailsReads | kPassing, kFindStall};
constexpr health::Kind kWritesStalled = {"writes-stalled", Severity::kUnavailable, kYields,
                                         kFindStall};

constexpr health::Kind kDiskStalled = {"disk-stalled", Severity::kDegraded, kYields | kNodeFault,
                                       "check the disk and the kernel's log"};
constexpr health::Kind kCheckpointFailed = {
    "checkpoint-failed", Severity::kDegraded, kNoEffect,
    "remove the cause that the log names, before the Raft log fills up"};
constexpr health::Kind kRepairing = {"repairing", Severity::kDegraded, kNoEffect,
                                     "keep the other members running, and check this node's disk"};
constexpr health::Kind kNotVoting = {"not-voting", Severity::kDegraded, kUnready | kPassing,
                                     "kiwi-ctl status --wait returns once it votes"};
constexpr health::Kind kLagging = {"lagging", Severity::kDegraded, kNoEffect,
                                   "reduce the write load, or give this node a faster machine"};
constexpr health::Kind kMemberDown = {
    "member-down", Severity::kDegraded, kPassing,
    "start the member, or repair the network; if its disk is lost, run kiwi-ctl replace ID"};
constexpr health::Kind kMemberBehind = {
    "member-behind", Severity::kDegraded, kPassing,
    "stop no other member until kiwi-ctl status --wait returns"};
constexpr health::Kind kStopPending = {"stop-pending", Severity::kDegraded, kPassing,
                                       "repair the other members before raft.shutdown-wait has "
                                       "passed; this node then stops by itself"};
constexpr health::Kind kTooFewVoters = {"too-few-voters", Severity::kDegraded, kPassing,
                                        "start another node, and run kiwi-ctl add"};
constexpr health::Kind kStandbyVotes = {
    "standby-votes", Severity::kWarning, kNoEffect,
    "restart this node with raft.standby no, or add nodes that can take over its vote"};
constexpr health::Kind kNoLease = {
    "no-lease", Severity::kWarning, kNoEffect,
    "lower raft.heartbeat-ms or the delay between the voters, or set raft.read-mode readindex"};

std::string Sentences(const std::vector<std::string>& parts) {
  return fmt::format("{}", fmt::join(parts, "; "));
}

// Returns true if the node is a voter, or a learner that will not be promoted because the cluster
// has enough voters.
bool HasFinalRole(const raft::NodeStatus& status, size_t voters_max) {
  const std::vector<raft::NodeId>& voters = status.membership.voters;
  return std::ranges::binary_search(voters, status.id) ||
         (voters_max != 0 && voters.size() >= voters_max);
}

std::optional<raft::SnapshotProgress> IncomingSnapshot(Cluster* cluster) {
  if (cluster == nullptr) return std::nullopt;
  for (const raft::SnapshotProgress& snapshot : cluster->transfer().progress()) {
    if (snapshot.direction != raft::SnapshotProgress::Direction::kSending) return snapshot;
  }
  return std::nullopt;
}

}  // namespace

bool ReportsCondition(const MemberHealth& member, std::string_view name) {
  return fmt::format(" {} ", member.conditions).find(fmt::format(" {} ", name)) !=
         std::string::npos;
}

void CatchUpTracker::OnRead(int64_t asked_ms, int64_t now_ms) {
  const int64_t took_ms = now_ms - asked_ms;
  if (took_ms <= kShortRoundMs) caught_up_ = true;
  if (asked_ms < round_end_ms_) return;
  if (round_ms_ && took_ms >= *round_ms_ * 9 / 10) caught_up_ = true;
  round_ms_ = took_ms;
  round_end_ms_ = now_ms;
}

HealthCheck::HealthCheck(const LocalNode& local,
                         std::function<void(health::ConditionList&)> check_others)
    : local_(local), check_others_(std::move(check_others)) {
  if (local_.cluster == nullptr) return;
  local_.cluster->calls().Serve(kAskHealth, [this](raft::NodeId from, MemberHealth sender) {
    const bool leads = local_.node().is_leader();
    MutexLock lock(mu_);
    if (ReportsCondition(sender, kShuttingDown.name)) running_.erase(from);
    members_[from] = std::move(sender);
    return leads ? write_fault_ : "it is no longer the leader";
  });
}

// --- probing ---

int64_t HealthCheck::NowMs() const { return local_.clock->MonotonicNs() / kNsPerMs; }

Status HealthCheck::Start() {
  Tick();
  return thread_.Start(kProbeIntervalMs * 1ms, [this] { Tick(); });
}

void HealthCheck::NoteShutdown() {
  shutting_down_ = true;
  if (!thread_.started()) return;  // The start has failed, so the Raft node may not be open.
  // Tell the members now, because the node may be gone before the next tick.
  Current();
  AskMembers(HealthOf(local_.node().id()).value_or(MemberHealth()));
}

void HealthCheck::SetReplayingAlone(bool replaying) {
  replaying_alone_ = replaying;
  thread_.Wake();
}

void HealthCheck::SetStopObstacle(std::string obstacle) {
  MutexLock lock(check_mu_);
  stop_obstacle_ = std::move(obstacle);
}

void HealthCheck::Tick() {
  const int64_t now_ms = NowMs();
  const int64_t interval_ms = sent_.ready ? kProbeIntervalMs : kHealthTickMs / 2;
  if (now_ms >= next_probe_ms_) {
    next_probe_ms_ = now_ms + interval_ms;
    ProbeRead(now_ms);
  }
  Current();
  const MemberHealth own = HealthOf(local_.node().id()).value_or(MemberHealth());
  if (local_.cluster != nullptr || !own.ready) thread_.WakeAfter(kHealthTickMs * 1ms);
  if (now_ms < next_question_ms_ && own.conditions == sent_.conditions) return;
  next_question_ms_ = now_ms + interval_ms;
  sent_ = own;
  AskMembers(own);
}

void HealthCheck::ProbeRead(int64_t now_ms) {
  raft::Node& node = local_.node();
  // The only member may read at any time, so this also asks whether its applier keeps up.
  if (node.ReadAllowed() && node.applied_index() >= node.GetStatus().commit_index)
    return OnReadProbed(now_ms, /*completed=*/true);
  node.ReadBarrier().OnReady(
      [this, now_ms](const Status& passed) { OnReadProbed(now_ms, passed.ok()); });
}

void HealthCheck::OnReadProbed(int64_t asked_ms, bool completed) {
  const int64_t now_ms = NowMs();
  bool recovered = false;
  {
    MutexLock lock(mu_);
    if (!completed) {
      probes_.refused = probes_.refused || probes_.read_ms < asked_ms;
      return;
    }
    recovered =
        probes_.refused || !probes_.catch_up.caught_up() || probes_.read_ms < now_ms - kStallMs;
    ++probes_.reads;
    probes_.read_ms = now_ms;
    probes_.late_ms = now_ms - asked_ms;
    probes_.refused = false;
    probes_.catch_up.OnRead(asked_ms, now_ms);
  }
  if (recovered) thread_.Wake();
}

void HealthCheck::AskMembers(const MemberHealth& own) {
  if (local_.cluster == nullptr) return;
  peers::PeerCalls& calls = local_.cluster->calls();
  for (const raft::NodeId peer : calls.connected()) {
    calls.Call(peer, kAskHealth, own, [this, peer](const Result<std::string>& fault) {
      if (!fault.ok() || peer != local_.node().leader()) return;
      MutexLock lock(mu_);
      probes_.leader_fault = *fault;
      if (fault->empty()) ++probes_.leader_accepts;
    });
  }
}

// --- the checks ---

health::Conditions HealthCheck::Current() {
  MutexLock check_lock(check_mu_);
  const int64_t now_ms = NowMs();
  const raft::NodeStatus status = local_.node().GetStatus();
  Probes probes;
  {
    MutexLock lock(mu_);
    probes = probes_;
  }
  std::vector<raft::PeerLinkStats> links;
  if (local_.cluster != nullptr) links = local_.cluster->transport().stats();
  list_.Begin(now_ms, local_.clock->WallMs(), TrackMembers(status, links));
  CheckState(status);
  CheckCatchingUp(status, probes, now_ms);
  check_others_(list_);
  CheckStalls(status, probes, now_ms);
  CheckMembers(status, links);
  health::Conditions conditions = list_.Finish();
  Publish(conditions, status.applied_index);
  MutexLock lock(mu_);
  conditions.best_available = std::ranges::none_of(members_, [](const auto& member) {
    return member.second.ready && member.second.problem.empty();
  });
  return conditions;
}

bool HealthCheck::TrackMembers(const raft::NodeStatus& status,
                               std::span<const raft::PeerLinkStats> links) {
  MutexLock lock(mu_);
  std::erase_if(members_, [&](const auto& known) {
    const auto link = std::ranges::find(links, known.first, &raft::PeerLinkStats::id);
    return known.first != status.id && (link == links.end() || !link->connected);
  });
  for (const auto& [id, health] : members_) {
    if (health.ready) running_.insert(id);
  }
  bool in_transition = shutting_down_ || !stop_obstacle_.empty() || !running_.contains(status.id);
  for (const raft::Member& member : status.membership.members) {
    if (!running_.contains(member.id)) {
      in_transition = true;
    } else if (!members_.contains(member.id)) {
      return false;
    }
  }
  return in_transition;
}

void HealthCheck::CheckState(const raft::NodeStatus& status) {
  raft::Node& node = local_.node();
  identity::Condition gate = local_.gate->condition();
  if (std::string stuck = node.poison().Explain();
      !stuck.empty() && gate.state <= identity::State::kWaiting) {
    gate = {identity::State::kWaiting, std::move(stuck)};
  }
  for (const health::Kind& state : kStates) {
    list_.Check(state, If(state.name == identity::NameOf(gate.state), gate.reason),
                {.remedy = identity::RemedyOf(gate.advice)});
  }
  list_.Check(kShuttingDown, If(shutting_down_, "the node is shutting down"));
  list_.Check(kStopPending, stop_obstacle_);
  list_.Check(kDisputed,
              If(local_.engine->snapshots().disputed(), "a divergence alarm refuses writes"));
  list_.Check(kLogDiverged,
              If(status.diverged, "this node has committed entries that its leader lacks"));

  const bool failed = node.storage_failed();
  list_.Check(kStorageFailed,
              If(failed, "the Raft log cannot be written: " + status.storage_error));
  list_.Check(kDiskFull,
              If(!failed && node.short_of_space() && !node.cold_store_failed(),
                 "writes that add data are refused: " + status.storage_error),
              {.remedy = node.checkpoints().disk_full() ? kDiskFull.remedy : kLogFull.remedy});
  list_.Check(
      kLogFull,
      If(node.checkpoints().log_full() ||
             (node.is_leader() && node.checkpoints().AppendBudget() == 0),
         fmt::format("the Raft log has reached its limit of {}, so writes wait for a checkpoint",
                     metrics::HumanBytes(node.checkpoints().log_bytes_max()))),
      {.after_ms = kStallMs});

  std::string busy = If(lua::ScriptWatch::busy(), "a script has exceeded busy-reply-threshold");
  if (const auto stall = local_.engine->applier().watch().stall();
      stall && stall->ms > kStallWhileApplyingMs)
    busy = fmt::format("a command has held up all writes for {} ms: {}", stall->ms, stall->command);
  const bool everywhere = lua::ScriptWatch::busy_everywhere();
  list_.Check(kSlowScript, If(everywhere, "a script that writes holds up all other commands"));
  list_.Check(kBusy, If(!everywhere, busy));

  list_.Check(kCheckpointFailed, If(!status.checkpoint_ok, "the last checkpoint has failed"));
  list_.Check(kRepairing,
              If(status.repairing, status.log_maybe_truncated
                                       ? "this node may have lost entries, and does not "
                                         "vote until a leader has sent them again"
                                       : "a file of this node is damaged"));
}

void HealthCheck::CheckCatchingUp(const raft::NodeStatus& status, const Probes& probes,
                                  int64_t now_ms) {
  raft::Node& node = local_.node();
  // A shard's member replays its log while it waits to check in. In any other state, a node has
  // nothing to catch up with.
  const identity::State state = local_.gate->state();
  const bool applies = state <= identity::State::kWaiting && !status.stuck && !status.diverged;
  const bool in_service = applies && state == identity::State::kServing && !replaying_alone_;
  const bool caught_up = probes.catch_up.caught_up();

  const std::string progress =
      If(applies || replaying_alone_, MeasureLoading(status, caught_up, now_ms));
  const bool loading =
      list_.Check(kLoading, progress, {.after_ms = replaying_alone_ ? 0 : kLoadingPauseMs});
  const bool leaderless = status.leader == raft::kNoNode && !node.ReadAllowed();
  const bool no_quorum = list_.Check(
      kNoQuorum,
      If(in_service && leaderless,
         local_.engine->disk().repairing()
             ? "this node has lost data on its disk, and waits for a majority of intact members to "
               "elect a leader that repairs it"
         : status.log_maybe_truncated ? "this node's machine has crashed with unsynced writes, so "
                                        "it does not vote; once all voters run with intact disks "
                                        "at their old addresses, they recover by themselves"
                                      : "no leader is known"),
      {.after_ms = probes.refused ? 0 : node.options().leader_wait_ms,
       .remedy = local_.engine->disk().persistent() ? "" : kHealCache});
  list_.Check(kCatchingUp, If(in_service && !caught_up && !loading && !no_quorum,
                              "no leader has confirmed yet that this node's data are current"));
  list_.Check(kLagging, If(caught_up && probes.late_ms >= health::kLateMs,
                           fmt::format("this node applies entries {} s after their commit",
                                       probes.late_ms / 1000)));

  if (!started_ms_) started_ms_ = now_ms;
  const bool awaits_contact = in_service && !caught_up && now_ms - *started_ms_ < kContactPauseMs;
  if (loading || (progress.empty() && !awaits_contact)) ends_pause_ = true;
  if (no_quorum || IncomingSnapshot(local_.cluster)) {
    MutexLock lock(mu_);
    // Keep the result of a probe that has completed during this check.
    if (probes_.reads == probes.reads) probes_.catch_up = {};
  }
}

std::string HealthCheck::MeasureLoading(const raft::NodeStatus& status, bool caught_up,
                                        int64_t now_ms) {
  const std::optional<raft::SnapshotProgress> snapshot = IncomingSnapshot(local_.cluster);
  const raft::LogIndex end = replaying_alone_ ? status.last_index : status.commit_index;
  const bool replays = !caught_up && status.applied_index < end &&
                       !local_.node().storage_failed() && !local_.node().progress().behind_disk();
  if (!snapshot && !replays && !replaying_alone_) {
    loading_.reset();
    return {};
  }
  if (!loading_) {
    loading_ = Loading{
        .since_ms = now_ms, .since_unix_ms = local_.clock->WallMs(), .from = status.applied_index};
  }
  if (snapshot) {
    loading_->bytes = std::max(snapshot->estimated_bytes, snapshot->bytes_done);
    loading_->share_done = metrics::Ratio(snapshot->bytes_done, loading_->bytes);
    return fmt::format("this node has received {} of a snapshot of about {}",
                       metrics::HumanBytes(snapshot->bytes_done),
                       metrics::HumanBytes(loading_->bytes));
  }
  if (status.applied_index + 1 < status.first_index) return "this node is loading a snapshot";
  const uint64_t entries = std::max(end, loading_->from) - loading_->from;
  const uint64_t done = std::min(entries, status.applied_index - loading_->from);
  const double share_of_log = metrics::Ratio(entries, status.last_index + 1 - status.first_index);
  loading_->bytes = static_cast<uint64_t>(static_cast<double>(status.log_bytes) * share_of_log);
  loading_->share_done = metrics::Ratio(done, entries);
  return fmt::format("this node has replayed {} of {} log entries", done, entries);
}

// Reports that nothing gets through, unless an earlier row has explained that.
void HealthCheck::CheckStalls(const raft::NodeStatus& status, const Probes& probes,
                              int64_t now_ms) {
  const raft::ProgressWatch& progress = local_.node().progress();
  const bool follows = status.leader != raft::kNoNode && status.leader != status.id;
  const bool explained = list_.found().Find(kSlowScript) != nullptr;
  const int64_t reads_ms = reads_.Observe(now_ms, !explained, probes.reads);
  // A new leader gets the full time to answer, hence the term.
  const int64_t forwarding_ms =
      forwarding_.Observe(now_ms, follows, probes.leader_accepts + status.term);
  const bool applies = status.applied_index < status.commit_index && !progress.behind_disk();
  const int64_t limit_ms = applies ? kStallWhileApplyingMs : kStallMs;
  reads_stalled_ = reads_ms > (reads_stalled_ ? 0 : limit_ms);

  const std::string leader = "the leader, " + status.membership.NameOf(status.leader);
  std::string reads;
  if ((probes.refused && !explained) || reads_stalled_) {
    reads = fmt::format("no read has completed for {} s: ", reads_ms / 1000) +
            (status.applied_index < status.commit_index
                 ? "this node has committed entries left to apply"
             : follows ? leader + ", does not answer, or this node lags behind it"
                       : "no majority of the members answers this node");
  }
  list_.Check(kReadsStalled, If(list_.found().Find(kFailsReads) == nullptr, reads));

  std::string writes;
  if (follows && forwarding_ms > kStallMs) {
    writes = probes.leader_fault.empty()
                 ? "writes through this node do not reach " + leader
                 : leader + ", cannot accept writes (" + probes.leader_fault + ")";
  } else if (progress.writes_stalled()) {
    writes = fmt::format("no majority of the members has stored a write for {} s",
                         progress.write_stall_ms() / 1000);
  } else if (progress.behind_disk()) {
    writes = "this node cannot apply further writes until its disk has stored the earlier ones";
  }
  list_.Check(kWritesStalled, If(list_.found().Find(kUnready) == nullptr, writes));
  list_.Check(kNoLease,
              If(local_.node().lease_missing() && list_.found().Find(kUnready) == nullptr,
                 "this leader has no lease, so every read in the cluster waits for a quorum"),
              {.after_ms = kNoLeaseMs});
  list_.Check(kDiskStalled,
              If(progress.disk_stalled(),
                 fmt::format("the disk of the Raft log has not finished a write for {} ms",
                             progress.disk_stall_ms())));
}

void HealthCheck::CheckMembers(const raft::NodeStatus& status,
                               std::span<const raft::PeerLinkStats> links) {
  Cluster* const cluster = local_.cluster;
  const size_t voters_max = cluster != nullptr ? cluster->voters_max() : 0;
  const size_t voters = status.membership.voters.size();
  const bool member = local_.gate->state() < identity::State::kUninitialized;
  std::vector<std::string> down;
  std::vector<std::string> behind;
  for (const raft::Member& other : status.membership.members) {
    if (!member || other.id == status.id) continue;
    const auto link = std::ranges::find(links, other.id, &raft::PeerLinkStats::id);
    const auto progress = std::ranges::find(status.peers, other.id, &raft::Core::PeerProgress::id);
    if (link == links.end() || !link->connected || link->SilentMs() >= health::kLateMs) {
      down.push_back(status.membership.NameOf(other.id) + " is down, or cut off from this node");
    } else if (const auto health = HealthOf(other.id); health && !health->problem.empty()) {
      behind.push_back(status.membership.NameOf(other.id) + " reports " + health->problem);
    } else if (progress == status.peers.end()) {
      continue;  // Only the leader knows which entries a member has stored.
    } else if (progress->state == "snapshot") {
      behind.push_back(status.membership.NameOf(other.id) + " is catching up from a snapshot");
    } else if (const int64_t lag_ms = cluster->LagOf(*progress, status.last_index).ms;
               lag_ms >= health::kLateMs) {
      behind.push_back(
          fmt::format("{} lags by {} s", status.membership.NameOf(other.id), lag_ms / 1000));
    }
  }
  const bool standby = cluster != nullptr && cluster->self().standby;
  list_.Check(kStandbyVotes, If(member && standby &&
                                    std::ranges::binary_search(status.membership.voters, status.id),
                                "this node votes although it has raft.standby yes"));
  const bool awaits_vote = !standby && !HasFinalRole(status, voters_max);
  list_.Check(kNotVoting, If(member && (status.log_maybe_truncated || awaits_vote),
                             "this node does not count toward the quorum yet"));
  list_.Check(kMemberDown, Sentences(down));
  list_.Check(kMemberBehind, Sentences(behind));
  list_.Check(kTooFewVoters, If(member && voters < voters_max,
                                fmt::format("only {} nodes vote, and raft.replication-factor is {}",
                                            voters, voters_max)));
}

void HealthCheck::Publish(const health::Conditions& conditions, raft::LogIndex applied) {
  const health::Condition* const loading = conditions.Find(kLoading);
  const health::Condition* const read_fault = conditions.Find(kFailsReads);
  // The condition appears only after a second, but the node is loading during that pause too.
  local_.gate->SetLoading(loading != nullptr || !ends_pause_);
  local_.gate->SetReadFault(read_fault != nullptr
                                ? fmt::format("{}: {}", read_fault->kind->name, read_fault->message)
                                : "");
  stalled_ = read_fault != nullptr && conditions.Find(kBusy) == nullptr;
  // Clients may come in only now that the gate is set.
  if (ends_pause_) pauses_clients_ = false;

  const health::Condition* problem = conditions.Find(Severity::kUnavailable);
  if (problem == nullptr) problem = conditions.Find(kLagging);
  const health::Condition* const node_fault = conditions.Find(kNodeFault);
  const bool stops_writes =
      node_fault != nullptr && node_fault->kind->severity == Severity::kUnavailable;
  std::vector<std::string_view> names;
  for (const health::Condition& condition : conditions.active) {
    if (condition.kind->severity != Severity::kWarning) names.push_back(condition.kind->name);
  }
  MutexLock lock(mu_);
  members_[local_.node().id()] = {
      .ready = conditions.ready(),
      .fails_reads = read_fault != nullptr || conditions.Find(kBusy) != nullptr,
      .problem = problem != nullptr ? std::string(problem->kind->name) : "",
      .applied = applied,
      .conditions = fmt::format("{}", fmt::join(names, " "))};
  node_fault_ = node_fault != nullptr ? node_fault->ToString() : "";
  const health::Condition* const write_fault =
      stops_writes ? node_fault : conditions.Find(kWritesStalled);
  write_fault_ = write_fault != nullptr ? write_fault->message : "";
}

std::string HealthCheck::node_fault() const {
  MutexLock lock(mu_);
  return node_fault_;
}

std::optional<MemberHealth> HealthCheck::HealthOf(raft::NodeId id) const {
  MutexLock lock(mu_);
  const auto found = members_.find(id);
  return found == members_.end() ? std::nullopt : std::optional(found->second);
}

// --- statistics ---

void HealthCheck::AddStats(metrics::Report& out) {
  if (const metrics::Rows rows(out, metrics::kInfoPersistence); rows) {
    const bool loading = local_.gate->clients_should_wait();
    rows.Field("loading", loading);
    if (loading) AddLoadingStats(rows);
  }
  const metrics::Rows rows(out, metrics::kInfoHealth | metrics::kPageRuntime);
  const metrics::Rows overview(out, metrics::kPageOverview);
  if (!rows && !overview) return;
  const health::Conditions conditions = Current();
  rows.Field("health", conditions.summary());
  rows.Field("ready", conditions.ready());
  size_t number = 0;
  for (const health::Condition& condition : conditions.active) {
    rows.Field("condition" + std::to_string(number++),
               fmt::format("name={},severity={},since={}", condition.kind->name,
                           NameOf(condition.kind->severity), condition.since_unix_ms / 1000));
  }
  rows.Gauges(
      {"kiwi_condition",
       "1 while a condition holds, and otherwise 0. The severity is unavailable, degraded or "
       "warning."},
      [&](metrics::Samples& samples) {
        for (const health::Kind* kind : conditions.kinds) {
          samples.Add({{"name", kind->name}, {"severity", NameOf(kind->severity)}},
                      conditions.Find(*kind) != nullptr);
        }
      });
  overview.Gauges({"kiwi_overview_condition",
                   "Start time of each condition, in seconds since 1970.", metrics::kFromMs},
                  [&](metrics::Samples& samples) {
                    for (const health::Condition& condition : conditions.active) {
                      samples.Add({{"name", condition.kind->name},
                                   {"severity", NameOf(condition.kind->severity)},
                                   {"message", condition.message},
                                   {"remedy", condition.remedy}},
                                  condition.since_unix_ms);
                    }
                  });
}

// Adds the fields of a loading Redis, whose estimate is also one second until it knows better.
void HealthCheck::AddLoadingStats(const metrics::Rows& rows) {
  MutexLock lock(check_mu_);
  const Loading progress =
      loading_.value_or(Loading{.since_ms = NowMs(), .since_unix_ms = local_.clock->WallMs()});
  const double done = progress.share_done;
  const double elapsed_s = static_cast<double>(NowMs() - progress.since_ms) / 1000;
  rows.Field("loading_start_time", progress.since_unix_ms / 1000);
  rows.Field("loading_total_bytes", progress.bytes);
  rows.Constant("loading_rdb_used_mem", 0);
  rows.Field("loading_loaded_bytes",
             static_cast<uint64_t>(static_cast<double>(progress.bytes) * done));
  rows.Field("loading_loaded_perc", 100 * done);
  rows.Field("loading_eta_seconds",
             done > 0 ? static_cast<int64_t>(elapsed_s * (1 - done) / done) : 1);
}

}  // namespace kiwi::membership
