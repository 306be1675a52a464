#include "cluster/shards/migration/migrator.h"

#include <algorithm>
#include <cstdlib>
#include <memory>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/runtime/runtime.h"
#include "cluster/shards/log/migration_log.h"

namespace kiwi::shards {

// --- HandoverGate ---

Status HandoverGate::Hold(uint64_t id, int64_t now_ms, int64_t until_ms) {
  constexpr size_t kHoldsMax = 64;
  MutexLock lock(mu_);
  DropEnded(now_ms);
  if (until_ms_.size() >= kHoldsMax && !until_ms_.contains(id))
    return {StatusCode::kInvalidArgument, "Too many clients hold the migrations."};
  until_ms_[id] = until_ms;
  return {};
}

bool HandoverGate::IsHeld(int64_t now_ms) {
  MutexLock lock(mu_);
  DropEnded(now_ms);
  return !until_ms_.empty();
}

bool HandoverGate::Enter(int64_t now_ms) {
  MutexLock lock(mu_);
  DropEnded(now_ms);
  KIWI_DCHECK(!occupied_, "two handovers run at the same time");
  occupied_ = until_ms_.empty();
  return occupied_;
}

void HandoverGate::Leave() {
  MutexLock lock(mu_);
  occupied_ = false;
}

bool HandoverGate::occupied() const {
  MutexLock lock(mu_);
  return occupied_;
}

void HandoverGate::DropEnded(int64_t now_ms) {
  std::erase_if(until_ms_, [now_ms](const auto& hold) { return hold.second <= now_ms; });
}

// --- Export ---

namespace {

constexpr size_t kChunksInFlight = 8;
// The longest time that slots may stay frozen, which blocks their clients. It is long enough for
// the target to elect a new leader.
constexpr int64_t kFreezeMsMax = 3000;
// A target that is silent for this long is unreachable. The limit allows for an election.
constexpr int64_t kSilenceMsMax = 10'000;
// A migration fails if its target stays busy for this long, for example with another import.
constexpr int64_t kBusyMsMax = 300'000;

Status GiveUp(std::string why) { return {StatusCode::kAborted, std::move(why)}; }

}  // namespace

Export::Export(const LocalShard& local, Migration migration, ExportControls* controls)
    : local_(local),
      channel_(local),
      migration_(std::move(migration)),
      controls_(*controls),
      unix_offset_ms_(local.node->ReadTime().unix_offset_ms),
      reader_(local, migration_.slots, unix_offset_ms_),
      heard_ms_(channel_.NowMs()),
      advanced_ms_(heard_ms_) {}

void Export::Run() {
  ExportDriver driver;
  while (const std::optional<Migration> migration = Undecided()) {
    const ExportDriver::Action action = *driver.Next(*migration);
    const Status status = Perform(action);
    driver.OnDone(action, status, acknowledged_);
    if (!status.ok() && action.step.kind == StepKind::kAbort) local_.Never().Pause(20ms);
  }
  controls_.gate.Leave();
}

std::optional<Migration> Export::Undecided() const {
  if (local_.stopping() || !local_.node->is_leader() || !local_.serves()) return std::nullopt;
  const std::shared_ptr<const ShardState> state = local_.store->state();
  const Migration* const current = CurrentExport(*state);
  if (current == nullptr || current->number != migration_.number) return std::nullopt;
  return *current;
}

Status Export::Perform(const ExportDriver::Action& action) {
  KIWI_DCHECK(action.step.kind != StepKind::kFreeze || controls_.gate.occupied(),
              "slots may be frozen only inside the handover gate");
  switch (action.verb) {
    case ExportDriver::Verb::kLog:
      if (action.step.kind == StepKind::kFreeze)
        controls_.frozen_at_ns = local_.clock->MonotonicNs();
      return channel_.Log(action.step);
    case ExportDriver::Verb::kSend:
      return SendStep(action.step);
    case ExportDriver::Verb::kCopy:
      return Copy();
    case ExportDriver::Verb::kCopyRest:
      AwaitResume(Phase::kFrozen);
      thaw_ms_ = channel_.NowMs() + kFreezeMsMax;
      return SendRound();
    case ExportDriver::Verb::kSync:
      break;
  }
  return channel_.Sync();
}

void Export::AwaitResume(Phase phase) const {
  if (controls_.pause == phase) KIWI_LOG(kInfo, "DEBUG SLOTMIGRATION has paused a migration");
  // Unlike other waits, this one applies no entries, so a test can stall the applier meanwhile.
  while (controls_.pause == phase && Undecided()) runtime::Pause(5ms);
}

Status Export::Copy() {
  KIWI_LOG(kInfo, "migrating slots target={} slots=\"{}\"", migration_.target,
           migration_.slots.ToString());
  KIWI_RETURN_IF_ERROR(SendRound());
  AwaitResume(Phase::kCopying);
  for (;;) {
    // Before freezing the slots, check that the witness shard answers: they will stay unavailable
    // until it has logged the commit. This call is only a probe, which the witness ignores because
    // the migration is not committed yet.
    KIWI_RETURN_IF_ERROR(channel_.SendToWitness(migration_));
    KIWI_RETURN_IF_ERROR(CatchUp());
    if (controls_.gate.Enter(channel_.NowMs())) return {};
    KIWI_RETURN_IF_ERROR(AwaitGate());
  }
}

Status Export::AwaitGate() {
  const int64_t end_ms = channel_.NowMs() + 1000;
  while (controls_.gate.IsHeld(channel_.NowMs())) {
    // An empty chunk tells the target that the migration is alive.
    if (channel_.NowMs() >= end_ms || !Undecided()) return Push({});
    local_.Never().Pause(5ms);
  }
  return {};
}

// Sends rounds of changes until a round finishes quickly, because the freeze will last about as
// long as the last round.
Status Export::CatchUp() {
  constexpr int kSetbacksMax = 10;
  constexpr int64_t kShortRoundMs = 20;
  int64_t last_ms = INT64_MAX;
  for (int setbacks = 0; setbacks < kSetbacksMax;) {
    const int64_t begin_ms = channel_.NowMs();
    KIWI_RETURN_IF_ERROR(SendRound());
    const int64_t took_ms = channel_.NowMs() - begin_ms;
    // Further rounds do not help once they have stopped getting shorter.
    const bool shorter = took_ms < std::exchange(last_ms, took_ms);
    if (took_ms <= kShortRoundMs || (!shorter && took_ms < kShortRoundMs * 5)) return {};
    if (!shorter) ++setbacks;
  }
  return last_ms <= kFreezeMsMax / 3 ? Status() : KeysChangeTooFast();
}

Status Export::SendRound() {
  heard_ms_ = advanced_ms_ = channel_.NowMs();
  KIWI_RETURN_IF_ERROR(reader_.SendRound([this](Chunk chunk) { return Push(std::move(chunk)); }));
  while (!in_flight_.empty()) KIWI_RETURN_IF_ERROR(AwaitOldest());
  return {};
}

Status Export::Push(Chunk chunk) {
  if (!Undecided()) return GiveUp("the leader of the source has changed");
  controls_.keys_sent += chunk.count;
  controls_.bytes_sent += chunk.keys.size();
  const int64_t sent_unix_ms = channel_.UnixMs();
  Channel::Pending reply = SendChunk(chunk, acknowledged_ + in_flight_.size());
  in_flight_.push_back({std::move(chunk), sent_unix_ms, std::move(reply)});
  while (in_flight_.size() >= kChunksInFlight) KIWI_RETURN_IF_ERROR(AwaitOldest());
  return {};
}

Status Export::AwaitOldest() {
  const Result<int64_t> reply = local_.Await(in_flight_.front().reply);
  if (reply.ok()) {
    KIWI_RETURN_IF_ERROR(CheckClocks(in_flight_.front().sent_unix_ms, *reply));
    in_flight_.pop_front();
    ++acknowledged_;
    heard_ms_ = advanced_ms_ = channel_.NowMs();
    return {};
  }
  KIWI_RETURN_IF_ERROR(MayRetry(reply.status()));
  for (size_t i = 1; i < in_flight_.size(); ++i) (void)local_.Await(in_flight_[i].reply);
  for (size_t i = 0; i < in_flight_.size(); ++i)
    in_flight_[i].reply = SendChunk(in_flight_[i].chunk, acknowledged_ + i);
  return {};
}

Channel::Pending Export::SendChunk(const Chunk& chunk, uint64_t number) {
  const Migration named = {.source = migration_.source,
                           .number = migration_.number,
                           .target = migration_.target,
                           .chunks = number};
  return channel_.Send({.step = {StepKind::kChunk, named, acknowledged_},
                        .growth_bytes = chunk.growth_bytes,
                        .feature_level = local_.node->feature_level(),
                        .urgent = thaw_ms_ != 0,
                        .keys = chunk.keys},
                       TimeoutMs());
}

Status Export::SendStep(const Step& step) {
  KIWI_CHECK(in_flight_.empty(), "a step must not overtake unacknowledged chunks");
  const StepRequest request{.step = {step.kind, step.migration, acknowledged_},
                            .growth_bytes = reader_.Bytes(),
                            .feature_level = local_.node->feature_level(),
                            .shared_version = local_.store->users_version()};
  for (;;) {
    const int64_t sent_unix_ms = channel_.UnixMs();
    const Result<int64_t> reply = local_.Await(channel_.Send(request, TimeoutMs()));
    if (reply.ok()) return CheckClocks(sent_unix_ms, *reply);
    KIWI_RETURN_IF_ERROR(MayRetry(reply.status()));
  }
}

// Checks both shards' clocks; called after each reply. Expiry times are sent as Unix times, so keys
// can vanish if a clock is wrong even for a single chunk.
Status Export::CheckClocks(int64_t sent_unix_ms, int64_t target_ms) const {
  if (std::abs(local_.node->ReadTime().unix_offset_ms - unix_offset_ms_) >
      commands::kClockSkewMsMax)
    return GiveUp("the clock of the source was set");
  if (target_ms < sent_unix_ms - commands::kClockSkewMsMax ||
      target_ms > channel_.UnixMs() + commands::kClockSkewMsMax)
    return GiveUp("the clocks of the two shards differ by more than 250 ms; synchronise them");
  return {};
}

Status Export::MayRetry(const Status& error) {
  if (error.code() == StatusCode::kInvalidArgument || error.code() == StatusCode::kSerialization)
    return error;
  if (!Undecided()) return GiveUp("the leader of the source has changed");
  const int64_t now_ms = channel_.NowMs();
  if (error.code() == StatusCode::kBusy) heard_ms_ = now_ms;
  if (thaw_ms_ != 0 && now_ms >= thaw_ms_)
    return error.WithContext("the target was not ready in time");
  if (now_ms - heard_ms_ > kSilenceMsMax) return error.WithContext("the target is unreachable");
  if (now_ms - advanced_ms_ > kBusyMsMax) return error.WithContext("the target stays busy");
  local_.Never().Pause(thaw_ms_ != 0 ? 5ms : 50ms);
  return {};
}

int64_t Export::TimeoutMs() const {
  if (thaw_ms_ != 0) return std::max<int64_t>(thaw_ms_ - channel_.NowMs(), 1);
  return kSilenceMsMax / 2;
}

// --- Migrator ---

Migrator::Migrator(const LocalShard& local) : local_(local) {
  local.store->Subscribe([this] {
    exporter_.Wake();
    finisher_.Wake();
  });
}

Status Migrator::Start() {
  constexpr int64_t kPeriodMs = 100;
  KIWI_RETURN_IF_ERROR(exporter_.Start(kPeriodMs * 1ms, [this] { RunCurrentExport(); }));
  return finisher_.Start(kPeriodMs * 1ms, [this] { FinishDecided(); });
}

Status Migrator::Begin(ShardId target, const SlotSet& slots) {
  return local_.store->Execute(
      commands::MakeStepCommand({StepKind::kEnqueue, {.target = target, .slots = slots}}));
}

Status Migrator::Cancel() {
  return local_.store->Execute(commands::MakeStepCommand({StepKind::kCancel}));
}

// gate.occupied() must be read before the shard's state. A migration calls Leave only after its
// commit is applied, so in this order at least one of the two reads sees a running handover.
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

MigrationStats Migrator::stats() const {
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
    Export(local_, *migration, &controls_).Run();
}

// Finishes committed migrations before aborted ones, because clients are waiting for the slots of a
// committed migration.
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
    const Status status = action.verb == Verb::kSync ? channel_.Sync() : SendToTarget(action.step);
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

Status Migrator::SendToTarget(const Step& step) {
  constexpr int64_t kTimeoutMs = 2000;
  if (step.kind == StepKind::kWitness) return channel_.SendToWitness(step.migration);
  if (state()->directory.Find(step.migration.target) == nullptr)
    return {StatusCode::kInvalidArgument, "the target has been removed"};
  // Retry on kBusy: the target refuses kActivate until its clock reaches the time of the commit.
  for (const runtime::Deadline deadline = local_.After(kTimeoutMs);;) {
    Status status = local_.Await(channel_.Send({.step = step}, kTimeoutMs)).status();
    if (status.code() != StatusCode::kBusy || !deadline.Pause(2ms)) return status;
  }
}

}  // namespace kiwi::shards
