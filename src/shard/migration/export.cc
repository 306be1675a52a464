#include "shard/migration/export.h"

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <memory>
#include <string>
#include <thread>
#include <utility>

#include "base/fields.h"
#include "base/log.h"

namespace kiwi::shard {
namespace {

constexpr size_t kChunksInFlight = 8;
// Clients wait during a freeze. The limit allows for an election in the target.
constexpr int64_t kFreezeMsMax = 3000;
// A target that is silent for this long is unreachable. The limit allows for an election.
constexpr int64_t kSilenceMsMax = 10'000;
// Limit for a busy target, for example one with another import.
constexpr int64_t kBusyMsMax = 300'000;

Status GiveUp(std::string why) { return {StatusCode::kAborted, std::move(why)}; }

void SleepMs(int64_t ms) { std::this_thread::sleep_for(std::chrono::milliseconds(ms)); }

}  // namespace

Export::Export(const LocalShard& local, const ServiceThread* thread, Migration migration,
               ExportControls* controls)
    : local_(local),
      thread_(*thread),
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
    if (!status.ok() && action.step.kind == StepKind::kAbort) SleepMs(20);
  }
  controls_.gate.Leave();
}

std::optional<Migration> Export::Undecided() const {
  if (thread_.stopping() || !local_.node->is_leader() || !local_.serves()) return std::nullopt;
  const std::shared_ptr<const ShardState> state = local_.store->state();
  const Migration* const current = CurrentExport(*state);
  if (current == nullptr || current->number != migration_.number) return std::nullopt;
  return *current;
}

Status Export::Perform(const ExportDriver::Action& action) {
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
  while (controls_.pause == phase && Undecided()) SleepMs(5);
}

Status Export::Copy() {
  KIWI_LOG(kInfo, "migrating slots target={} slots=\"{}\"", migration_.target,
           migration_.slots.ToString());
  KIWI_RETURN_IF_ERROR(SendRound());
  AwaitResume(Phase::kCopying);
  for (;;) {
    // Check that the witness answers, or the slots would stay down after the commit. Before the
    // commit, this step changes nothing.
    KIWI_RETURN_IF_ERROR(channel_.TellWitness(migration_));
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
    SleepMs(5);
  }
  return {};
}

// Sends rounds of changes until one is short. The last round predicts the length of the freeze.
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
  const Result<std::string> reply = channel_.Await(in_flight_.front().reply);
  if (reply.ok()) {
    KIWI_RETURN_IF_ERROR(CheckClocks(in_flight_.front().sent_unix_ms, *reply));
    in_flight_.pop_front();
    ++acknowledged_;
    heard_ms_ = advanced_ms_ = channel_.NowMs();
    return {};
  }
  KIWI_RETURN_IF_ERROR(MayRetry(reply.status()));
  for (size_t i = 1; i < in_flight_.size(); ++i) (void)channel_.Await(in_flight_[i].reply);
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
                        .urgent = thaw_ms_ != 0},
                       chunk.keys, TimeoutMs());
}

Status Export::SendStep(const Step& step) {
  const StepRequest request{.step = {step.kind, step.migration, acknowledged_},
                            .growth_bytes = reader_.Bytes(),
                            .feature_level = local_.node->feature_level(),
                            .shared_version = local_.store->users_version()};
  for (;;) {
    const int64_t sent_unix_ms = channel_.UnixMs();
    Channel::Pending pending = channel_.Send(request, {}, TimeoutMs());
    const Result<std::string> reply = channel_.Await(pending);
    if (reply.ok()) return CheckClocks(sent_unix_ms, *reply);
    KIWI_RETURN_IF_ERROR(MayRetry(reply.status()));
  }
}

// Expiry times are sent as Unix times, so a clock that is wrong for a single chunk can make keys
// vanish.
Status Export::CheckClocks(int64_t sent_unix_ms, std::string_view reply) const {
  if (std::abs(local_.node->ReadTime().unix_offset_ms - unix_offset_ms_) >
      commands::kClockSkewMsMax)
    return GiveUp("the clock of the source was set");
  const int64_t target_ms = Decode<int64_t>(reply).value_or(0);
  if (target_ms < sent_unix_ms - commands::kClockSkewMsMax ||
      target_ms > channel_.UnixMs() + commands::kClockSkewMsMax)
    return GiveUp("the clocks of the two shards differ by more than 250 ms; synchronise them");
  return {};
}

Status Export::MayRetry(const Status& error) {
  if (error.code() == StatusCode::kInvalidArgument) return error;
  if (!Undecided()) return GiveUp("the leader of the source has changed");
  const int64_t now_ms = channel_.NowMs();
  if (error.code() == StatusCode::kBusy) heard_ms_ = now_ms;
  if (thaw_ms_ != 0 && now_ms >= thaw_ms_)
    return error.WithContext("the target was not ready in time");
  if (now_ms - heard_ms_ > kSilenceMsMax) return error.WithContext("the target is unreachable");
  if (now_ms - advanced_ms_ > kBusyMsMax) return error.WithContext("the target stays busy");
  SleepMs(thaw_ms_ != 0 ? 5 : 50);
  return {};
}

int64_t Export::TimeoutMs() const {
  if (thaw_ms_ != 0) return std::max<int64_t>(thaw_ms_ - channel_.NowMs(), 1);
  return kSilenceMsMax / 2;
}

}  // namespace kiwi::shard
