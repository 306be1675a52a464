#include "cluster/divergence/divergence_watch.h"

#include <memory>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/numbers.h"
#include "cluster/membership/impl.h"
#include "cluster/membership/services.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/spec.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

constexpr int64_t kReportIntervalMs = 250;
constexpr int64_t kHandoverIntervalMs = 2000;

// `_check index term since value` makes each node compare the leader's checksum with its own.
constexpr std::string_view kCheckCommand = "_check";
// `_check-restart` restarts the checksum on all nodes.
constexpr std::string_view kCheckRestartCommand = "_check-restart";

std::vector<std::string> MakeCheckCommand(const keyspace::ChecksumSample& sample) {
  return {std::string(kCheckCommand), std::to_string(sample.index), std::to_string(sample.term),
          std::to_string(sample.since), std::to_string(sample.value)};
}

Status NoAlarm() { return {StatusCode::kInvalidArgument, "this node has no divergence alarm"}; }

bool IsAlone(const raft::Node& node, const std::vector<raft::NodeId>& voters) {
  return voters.size() == 1 && voters[0] == node.id();
}

}  // namespace

DivergenceWatch::DivergenceWatch(const LocalNode& own, request::Admission* admission,
                                 connection::ClientRegistry* clients,
                                 scheduler::PriorityChannel* channel)
    : own_(own),
      admission_(admission),
      clients_(clients),
      persist_task_(channel, scheduler::Priority::kHigh,
                    [this](scheduler::UniqueTask& task) { Persist(task); }),
      judge_(own.node().id()),
      leader_seen_ms_(own.clock->MonotonicNs() / kNsPerMs) {}

void DivergenceWatch::Configure(int64_t check_interval_ms, bool auto_repair) {
  check_interval_ms_ = check_interval_ms;
  auto_repair_ = auto_repair;
}

std::string_view DivergenceWatch::StateName() const {
  const Outcome outcome = outcome_;
  if (outcome == Outcome::kDiverged) return repairing_ ? "repairing" : "diverged";
  return outcome == Outcome::kDisputed ? "disputed" : "none";
}

void DivergenceWatch::Tick() {
  raft::Node& node = own_.node();
  const int64_t now_ms = own_.clock->MonotonicNs() / kNsPerMs;
  const std::vector<raft::NodeId> voters = node.membership().voters;
  std::vector<std::string> command;
  {
    MutexLock lock(mu_);
    // Get the StateStore before reading the checksum. In the opposite order, a snapshot installed
    // between the two calls could be wrongly marked as diverged.
    const std::shared_ptr<datadir::StateStore> store = own_.engine->snapshots().store();
    const History history = own_.engine->keyspace().checksum().history();
    const Verdict verdict = Decide(*store, history, voters, now_ms);
    if (verdict.outcome != outcome_) Enter(verdict, IsAlone(node, voters));
    if (own_.cluster != nullptr && now_ms >= next_report_ms_) {
      next_report_ms_ = now_ms + kReportIntervalMs;
      own_.cluster->checksums().Broadcast(
          {.diverged = store->diverged(), .samples = history.samples});
    }
    UpdateTrust(now_ms);
    if (outcome_ == Outcome::kDiverged) HandOver(voters, now_ms);
    if (!store->diverged()) command = DueCommand(history, now_ms);
  }
  if (mark_failed_ || evidence_due_) persist_task_.Schedule();
  if (command.empty()) return;
  proposing_ = true;
  engine::InternalWrite::Propose(node, scheduler::Priority::kHigh, 0, command,
                                 [this](const engine::WriteResult&) { proposing_ = false; });
  node.Kick(engine::ThreadMayBlock());
}

// Returns the verdict, and marks `store` as diverged if necessary. A sole voter has no peers to
// compare with, so it uses the checksums in its own log.
DivergenceWatch::Verdict DivergenceWatch::Decide(datadir::StateStore& store, const History& history,
                                                 const std::vector<raft::NodeId>& voters,
                                                 int64_t now_ms) {
  if (own_.cluster != nullptr) {
    for (auto& [from, report] : own_.cluster->checksums().TakeReports()) {
      judge_.OnReport(from, std::move(report), now_ms);
    }
  }
  const bool alone = IsAlone(own_.node(), voters);
  const raft::LogIndex latest = history.samples.back().index;
  if (!std::exchange(differed_from_log_, history.differs_from_log) && history.differs_from_log) {
    KIWI_LOG(kWarn, "divergence detected: the checksum of writes differs from the log's index={}",
             latest);
  }
  Verdict verdict = judge_.Judge(history.samples, voters, now_ms);
  const bool wrong = alone ? history.differs_from_log : verdict.outcome == Outcome::kDiverged;
  if (wrong && !store.diverged()) {
    store.SetDiverged(true);
    evidence_due_ = true;
  }
  if (store.diverged()) verdict.outcome = alone ? Outcome::kDisputed : Outcome::kDiverged;
  if (verdict.index == 0) verdict.index = latest;
  return verdict;
}

void DivergenceWatch::Enter(const Verdict& verdict, bool alone) {
  KIWI_DCHECK(verdict.outcome != outcome(), "the outcome must change");
  const bool diverged = verdict.outcome == Outcome::kDiverged;
  const bool disputed = verdict.outcome == Outcome::kDisputed;
  own_.engine->snapshots().SetDisputed(disputed);
  admission_->RefuseWrites(request::Admission::kDisputed, disputed);
  const identity::Condition needs_recovery = {identity::State::kNeedsRecovery,
                                              "this node's data differ from those of its cluster"};
  own_.gate->Set(engine::ClientGate::kDivergence,
                 diverged ? needs_recovery : identity::Condition());
  repairing_ = diverged && (repairing_ || auto_repair_);
  outcome_ = verdict.outcome;
  next_report_ms_ = 0;
  if (diverged) {
    KIWI_LOG(kError,
             "divergence detected: this node's data differ from the cluster's, refusing clients "
             "index={}. Run RAFT.DIVERGENCE REPAIR here; see docs/guides/recover.md#diverged-data",
             verdict.index);
    clients_->CloseIf([](const connection::ClientRecord& client) { return client.listens(); });
  } else if (disputed) {
    KIWI_LOG(kError,
             "divergence detected: {}, refusing writes index={}. See "
             "docs/guides/recover.md#diverged-data",
             alone ? "this node's data differ from those that it had before; RAFT.DIVERGENCE "
                     "ACCEPT keeps them"
                   : "the members' data differ and no majority agrees",
             verdict.index);
  } else {
    KIWI_LOG(kInfo, "the divergence alarm has ended index={}", verdict.index);
  }
}

// Tells Raft whether this node may campaign. A node should not lead if it has diverged or cannot
// serve its shard. But if it has the longest log, no other node can win an election. So after a
// long time without a leader it campaigns anyway, and transfers the leadership once its log has
// been replicated.
void DivergenceWatch::UpdateTrust(int64_t now_ms) {
  using raft::StateTrust;
  raft::Node& node = own_.node();
  if (node.leader() != raft::kNoNode) leader_seen_ms_ = now_ms;
  const bool needed = (now_ms - leader_seen_ms_) * kNsPerMs > node.options().isolated_after_ns();
  StateTrust trust = StateTrust::kTrusted;
  if (admission_->lacks_shard_options() && !needed) trust = StateTrust::kDistrusted;
  if (outcome_ == Outcome::kDiverged && !needed)
    trust = repairing_ && !evidence_due_ ? StateTrust::kReplace : StateTrust::kDistrusted;
  if (node.poison().needs_snapshot()) trust = StateTrust::kReplace;
  if (std::exchange(trust_, trust) == trust) return;
  node.driver().Update([trust](raft::Core& core) { core.SetStateTrust(trust); });
}

void DivergenceWatch::HandOver(const std::vector<raft::NodeId>& voters, int64_t now_ms) {
  if (!own_.node().is_leader() || now_ms < next_handover_ms_) return;
  std::vector<raft::NodeId> targets = voters;
  std::erase_if(targets,
                [&](raft::NodeId id) KIWI_REQUIRES(mu_) { return !judge_.IsWitness(id, now_ms); });
  if (targets.empty()) return;
  next_handover_ms_ = now_ms + kHandoverIntervalMs;
  // Rotate through the targets, so that a failed transfer is retried with another voter.
  (void)own_.node().handover().Transfer(targets[handovers_++ % targets.size()]);
}

std::vector<std::string> DivergenceWatch::DueCommand(const History& history, int64_t now_ms) {
  const raft::Node& node = own_.node();
  const bool may_log =
      node.is_leader() && !node.storage_failed() && !own_.draining() && !proposing_;
  const keyspace::ChecksumSample& latest = history.samples.back();
  const bool restart = judge_.NeedsRestart(latest, now_ms);
  const int64_t interval_ms = check_interval_ms_;
  if (!may_log || (!restart && (!history.unchecked_writes || interval_ms == 0))) {
    unchecked_since_ms_.reset();
    return {};
  }
  if (!unchecked_since_ms_) unchecked_since_ms_ = now_ms;
  if (now_ms - *unchecked_since_ms_ < interval_ms) return {};
  unchecked_since_ms_.reset();
  if (!restart) return MakeCheckCommand(latest);
  KIWI_LOG(kWarn,
           "restarting the checksum on all nodes, since they restarted it at different entries");
  return {std::string(kCheckRestartCommand)};
}

void DivergenceWatch::Persist(scheduler::UniqueTask& task) {
  datadir::SnapshotKeeper& snapshots = own_.engine->snapshots();
  const bool keeps_evidence = evidence_due_;
  const Status stored = snapshots.store()->SyncDiverged();
  mark_failed_ = !stored.ok();
  if (!stored.ok()) {
    KIWI_LOG(kWarn, "cannot store the divergence mark, trying again error=\"{}\"",
             stored.ToString());
  }
  if (keeps_evidence) {
    // If this fails, the previous checkpoint serves as evidence.
    (void)own_.node().applier().WaitCheckpoint();
    const Result<std::string> kept = snapshots.store()->KeepEvidence();
    if (kept.ok()) {
      KIWI_LOG(kWarn, "kept a checkpoint of the diverged data path={}", *kept);
    } else {
      KIWI_LOG(kWarn, "cannot keep the diverged data error=\"{}\"", kept.status().ToString());
    }
    evidence_due_ = false;
  }
  task.Rearm();
}

Status DivergenceWatch::Repair() {
  if (IsAlone(own_.node(), own_.node().membership().voters)) {
    return {
        StatusCode::kInvalidArgument,
        "no other voter has data for this node: restore a backup, or use RAFT.DIVERGENCE ACCEPT"};
  }
  MutexLock lock(mu_);
  if (outcome_ == Outcome::kAgreed) return NoAlarm();
  KIWI_LOG(kWarn, "an operator has asked to replace this node's data with those of the leader");
  repairing_ = true;
  if (outcome_ == Outcome::kDiverged) return {};
  own_.engine->snapshots().store()->SetDiverged(true);
  evidence_due_ = true;
  return {};
}

Status DivergenceWatch::Accept() {
  if (outcome_ == Outcome::kAgreed) return NoAlarm();
  repairing_ = false;
  const engine::WriteResult restarted =
      engine::ExecuteInternalWrite(own_.node(), 0, {std::string(kCheckRestartCommand)});
  if (!restarted.ok()) {
    return {StatusCode::kBusy,
            "cannot restart the checksum: " + std::string(restarted.status().message())};
  }
  KIWI_LOG(kWarn, "an operator has accepted this node's data, the checksum restarts");
  const std::shared_ptr<datadir::StateStore> store = own_.engine->snapshots().store();
  {
    MutexLock lock(mu_);
    store->SetDiverged(false);
    if (outcome_ != Outcome::kAgreed)
      Enter({.index = own_.node().applied_index()}, /*alone=*/false);
  }
  return store->SyncDiverged();
}

}  // namespace kiwi::membership

namespace kiwi::commands {
namespace {

void CheckChecksum(Context& ctx) {
  keyspace::ChecksumSample logged;
  if (!ParseUint64(ctx.args[1], &logged.index) || !ParseUint64(ctx.args[2], &logged.term) ||
      !ParseUint64(ctx.args[3], &logged.since) || !ParseUint64(ctx.args[4], &logged.value)) {
    return ctx.reply.Error(kNotInteger);
  }
  ctx.keyspace.checksum().Check(logged);
  ctx.reply.Ok();
}

void RestartChecksum(Context& ctx) {
  ctx.keyspace.checksum().Restart(ctx.db.access().log_index);
  ctx.reply.Ok();
}

void DivergenceAccept(Context& ctx) {
  ReplyChange(ctx, ctx.server->membership->divergence_watch.Accept());
}

void DivergenceRepair(Context& ctx) {
  ReplyChange(ctx, ctx.server->membership->divergence_watch.Repair());
}

constexpr CommandSpec kDivergenceSubcommands[] = {
    Spec("accept", DivergenceAccept, 2, kWithData | kLoading, kNoKeys,
         {"", "7.0.0", kReplicated, "Keeps this node's data, and restarts the checksum."},
         {.for_recovery = true}),
    Help("7.0.0"),
    Spec("repair", DivergenceRepair, 2, kWithData | kLoading, kNoKeys,
         {"", "7.0.0", kReplicated, "Replaces this node's data with a copy from the leader."},
         {.for_recovery = true}),
};

constexpr CommandSpec kDivergenceCommands[] = {
    Container("raft.divergence", kDivergenceSubcommands, "7.0.0", "Ends a divergence alarm."),
    Spec(membership::kCheckCommand, CheckChecksum, 5, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Compares the leader's checksum of writes with that of each node."}),
    Spec(membership::kCheckRestartCommand, RestartChecksum, 1, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Restarts the checksum of writes on all nodes."}),
};

}  // namespace

Family DivergenceCommands() { return {Group::kRaft, kDivergenceCommands}; }

}  // namespace kiwi::commands
