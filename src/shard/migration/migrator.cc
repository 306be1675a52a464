#include "shard/migration/migrator.h"

#include <algorithm>
#include <chrono>
#include <thread>

#include "base/log.h"
#include "commands/cluster/migration_log.h"

namespace kiwi::shard {

Migrator::Migrator(const LocalShard& local) : local_(local) {
  local.store->Subscribe([this] {
    exporter_.Wake();
    finisher_.Wake();
  });
}

Status Migrator::Start() {
  constexpr int64_t kPeriodMs = 100;
  KIWI_RETURN_IF_ERROR(exporter_.Start("kiwi-export", kPeriodMs, [this] { RunCurrentExport(); }));
  return finisher_.Start("kiwi-finish", kPeriodMs, [this] { FinishDecided(); });
}

void Migrator::Stop() {
  exporter_.Stop();
  finisher_.Stop();
}

Status Migrator::Begin(ShardId target, const SlotSet& slots) {
  return local_.store->Execute(
      commands::MakeStepCommand({StepKind::kEnqueue, {.target = target, .slots = slots}}));
}

Status Migrator::Cancel() {
  return local_.store->Execute(commands::MakeStepCommand({StepKind::kCancel}));
}

// A migration leaves the gate only after its commit is applied, so the gate is read before the state.
Status Migrator::Hold(uint64_t id, int64_t duration_ms) {
  const int64_t now_ms = channel_.NowMs();
  KIWI_RETURN_IF_ERROR(controls_.gate.Hold(id, now_ms, now_ms + duration_ms));
  if (duration_ms == 0) return {};
  const bool occupied = controls_.gate.occupied();
  const std::shared_ptr<const ShardState> now = state();
  if (occupied || std::ranges::count(now->exports, Phase::kCommitted, &Migration::phase) != 0)
    return {StatusCode::kBusy, "Slots are being handed over."};
  return {};
}

std::string Migrator::LeaderName(ShardId id) const {
  return local_.router->LeaderOf(id).value_or(NodeInfo()).name;
}

commands::MigrationStats Migrator::stats() const {
  return {.committed = committed_,
          .aborted = aborted_,
          .keys_sent = controls_.keys_sent,
          .bytes_sent = controls_.bytes_sent,
          .last_wait_us = last_wait_us_};
}

void Migrator::RunCurrentExport() {
  if (!local_.node->is_leader() || !local_.serves()) return;
  const std::shared_ptr<const ShardState> now = state();
  if (const Migration* const migration = CurrentExport(*now))
    Export(local_, &exporter_, *migration, &controls_).Run();
}

// Clients wait for committed migrations, so those come first.
void Migrator::FinishDecided() {
  constexpr int64_t kRetryMs = 2000;
  if (!local_.node->is_leader() || !local_.serves()) return;
  const std::shared_ptr<const ShardState> now = state();
  for (const Migration& migration : now->exports) {
    if (migration.phase == Phase::kCommitted) (void)Finish(migration);
  }
  for (const Migration& migration : now->exports) {
    if (migration.phase != Phase::kAborting || channel_.NowMs() < retry_ms_[migration.target])
      continue;
    if (!Finish(migration).ok()) retry_ms_[migration.target] = channel_.NowMs() + kRetryMs;
    return;
  }
}

Status Migrator::Finish(const Migration& migration) {
  using Verb = ExportDriver::Verb;
  ExportDriver driver;
  ExportDriver::Action action = *driver.Next(migration);
  for (; action.verb != Verb::kLog; action = *driver.Next(migration)) {
    const Status status = action.verb == Verb::kSync ? channel_.Sync() : TellTarget(action.step);
    if (!status.ok() && status.code() != StatusCode::kInvalidArgument) return status;
    driver.OnDone(action, status, /*chunks=*/0);
  }
  const bool committed = migration.phase == Phase::kCommitted;
  if (const int64_t frozen_at_ns = controls_.frozen_at_ns; committed && frozen_at_ns != 0)
    last_wait_us_ = (local_.clock->MonotonicNs() - frozen_at_ns) / 1000;
  KIWI_RETURN_IF_ERROR(channel_.Log(action.step));

  ++(committed ? committed_ : aborted_);
  const std::string& error = committed ? action.step.migration.error : migration.error;
  if (error.empty()) {
    KIWI_LOG(kInfo, "migrated slots target={} slots=\"{}\" epoch={} wait_ms={}", migration.target,
             migration.slots.ToString(), migration.epoch, last_wait_us_ / 1000);
  } else {
    KIWI_LOG(kWarn, "migration of slots failed target={} slots=\"{}\" error=\"{}\"",
             migration.target, migration.slots.ToString(), error);
  }
  return {};
}

Status Migrator::TellTarget(const Step& step) {
  constexpr int64_t kTimeoutMs = 2000;
  if (step.kind == StepKind::kWitness) return channel_.TellWitness(step.migration);
  if (state()->directory.Find(step.migration.target) == nullptr)
    return {StatusCode::kInvalidArgument, "the target has been removed"};
  // The target is busy for a moment if its clock is behind.
  for (const int64_t end_ms = channel_.NowMs() + kTimeoutMs;;) {
    Channel::Pending pending = channel_.Send({.step = step}, {}, kTimeoutMs);
    Status status = channel_.Await(pending).status();
    if (status.code() != StatusCode::kBusy || channel_.NowMs() > end_ms) return status;
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
  }
}

}  // namespace kiwi::shard
