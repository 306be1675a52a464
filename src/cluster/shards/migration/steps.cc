#include "cluster/shards/migration/steps.h"

#include <algorithm>
#include <memory>
#include <string_view>
#include <utility>
#include <vector>

#include "cluster/shards/core/check_in.h"
#include "cluster/shards/log/migration_log.h"
#include "cluster/shards/node/local_shard.h"
#include "request/batch/batch.h"

namespace kiwi::shards {
namespace {

// Both methods return the Unix time of the called shard, in milliseconds.
constexpr rpc::Method<StepRequest, int64_t> kMigrationStep{"migration.step", 2s, rpc::kLeaderOnly};
constexpr rpc::Method<StepRequest, int64_t> kMigrationChunk{"migration.chunk", 2s,
                                                            rpc::kLeaderOnly | rpc::kBulk};

}  // namespace

// --- Channel ---

Status Channel::Log(const Step& step) const { return local_.Log(commands::MakeStepCommand(step)); }

Status Channel::Sync() const {
  constexpr int64_t kTimeoutMs = 3000;
  return local_.AwaitSynced(kTimeoutMs);
}

Channel::Pending Channel::Send(const StepRequest& request, int64_t timeout_ms) const {
  const Step& step = request.step;
  const ShardId to = step.kind < StepKind::kBegin ? step.migration.source : step.migration.target;
  const auto& method = step.kind == StepKind::kChunk ? kMigrationChunk : kMigrationStep;
  return local_.router->Call(to, method.Within(timeout_ms * 1ms), request);
}

// Does nothing if the witness is the target, which logs the commit anyway when it activates the
// slots.
Status Channel::SendToWitness(const Migration& migration) const {
  const ShardId witness = WitnessOf(migration.source, local_.store->state()->directory);
  if (witness == migration.target || witness == kNoShard) return {};
  const StepRequest request = {.step = {StepKind::kWitness, migration}};
  const Result<int64_t> reply = local_.CallLeader(witness, kMigrationStep, request);
  if (reply.ok()) return {};
  return {StatusCode::kBusy, "the witness, " + ShardName(witness) +
                                 ", does not answer: " + std::string(reply.status().message())};
}

// --- StepServer ---

namespace {

Status TargetIsFull() {
  return {StatusCode::kInvalidArgument,
          "the target is full; raise maxmemory or migrate fewer slots"};
}

Status TargetIsPurging() { return {StatusCode::kBusy, "the target is deleting old keys"}; }

}  // namespace

StepServer::StepServer(const LocalShard& local, request::MemoryBudget* memory, Evict evict)
    : local_(local), memory_(*memory), evict_(std::move(evict)) {
  for (const auto& method : {kMigrationStep, kMigrationChunk})
    local.bus->Serve(method, std::bind_front(&StepServer::Serve, this), &thread_);
  local.store->Subscribe([this] { thread_.Wake(); });
}

Status StepServer::Start() {
  return thread_.Start(250ms, [this] { Tick(); });
}

// A shard that has not checked in can still act as a witness.
void StepServer::Serve(const StepRequest& request, const rpc::Done<int64_t>& reply) {
  if (request.step.kind != StepKind::kWitness && !local_.serves())
    return reply(local_.CheckServes());
  if (request.step.kind == StepKind::kChunk) return StoreChunk(request, reply);
  reply(MakeReply(ApplyAndSync(request)));
}

Status StepServer::ApplyAndSync(const StepRequest& request) {
  const StepKind kind = request.step.kind;
  if (kind == StepKind::kBegin || kind == StepKind::kReady)
    KIWI_RETURN_IF_ERROR(CheckOffer(request));
  KIWI_RETURN_IF_ERROR(channel_.Log(request.step));
  // kBegin needs no sync: losing it only fails the migration.
  return kind == StepKind::kBegin ? Status() : channel_.Sync();
}

// Proposes a chunk, and replies once the chunk is applied. Does not wait for a disk sync, because
// syncing kReady later makes all chunks durable.
void StepServer::StoreChunk(const StepRequest& request, const rpc::Done<int64_t>& reply) {
  // The source's level can rise during a migration.
  if (const Status status = CheckLevel(request); !status.ok()) return reply(status);
  if (!request.urgent && local_.node->proposer().holds_bulk())
    return reply(Status(StatusCode::kBusy, "the target is waiting for a checkpoint"));
  // Refuse the chunk here while old keys are being purged. The applier would refuse it too, but
  // then every retry would add the whole chunk to the log.
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (const Migration* const import = CurrentImport(*state);
      import != nullptr && state->garbage.Overlaps(import->slots))
    return reply(TargetIsPurging());
  const uint64_t bytes = std::max<uint64_t>(request.growth_bytes, 1);
  if (const Status status = Reserve(bytes); !status.ok()) return reply(status);
  const auto done = [this, bytes, reply](const Status& status) {
    memory_.Return(bytes);
    reply(MakeReply(status));
  };
  local_.store->Propose(commands::MakeStepCommand(request.step, std::string(request.keys)), done,
                        request.urgent ? 0 : bytes);
}

Result<int64_t> StepServer::MakeReply(const Status& status) const {
  if (!status.ok()) return status;
  return channel_.UnixMs();
}

Status StepServer::CheckLevel(const StepRequest& request) const {
  if (const uint64_t level = local_.node->feature_level(); level < request.feature_level) {
    return {StatusCode::kInvalidArgument,
            "the target is at feature level " + std::to_string(level) + " and the source at " +
                std::to_string(request.feature_level) +
                "; upgrade the target's nodes, and remove their raft.feature-level-max"};
  }
  return {};
}

Status StepServer::CheckOffer(const StepRequest& request) const {
  KIWI_RETURN_IF_ERROR(CheckLevel(request));
  if (request.step.kind == StepKind::kBegin)
    KIWI_RETURN_IF_ERROR(CheckFreeSpace(request.growth_bytes));
  if (local_.store->users_version() < std::max<uint64_t>(request.shared_version, 1))
    return {StatusCode::kBusy, "the target lacks the latest users, functions or settings"};
  return {};
}

Status StepServer::CheckFreeSpace(uint64_t bytes) const {
  const uint64_t limit = MemoryLimit();
  if (limit == 0 || memory_.FitsAlone(limit, bytes)) return {};
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (!state->garbage.empty()) return TargetIsPurging();
  const double share = EvictableShare(*local_.keyspace);
  if (share == 0 || bytes > limit) return TargetIsFull();
  const std::vector<uint64_t> slot_bytes = MeasureSlots(*local_.keyspace);
  uint64_t owned_bytes = 0;
  state->owned.ForEach([&](uint16_t slot) { owned_bytes += slot_bytes[slot]; });
  const auto evictable = static_cast<uint64_t>(share * static_cast<double>(owned_bytes));
  return memory_.FitsAlone(limit + evictable, bytes) ? Status() : TargetIsFull();
}

Status StepServer::Reserve(uint64_t bytes) {
  constexpr int kAttemptsMax = 32;
  for (int attempt = 0; attempt < kAttemptsMax; ++attempt) {
    if (memory_.Take(MemoryLimit(), bytes)) return {};
    if (!local_.store->state()->garbage.empty()) return TargetIsPurging();
    // If nothing can be evicted, try once more, because clients' writes may have evicted enough
    // meanwhile.
    if (!evict_(bytes)) return memory_.Take(MemoryLimit(), bytes) ? Status() : TargetIsFull();
    // Wait for the evictions by logging an empty record after them. Otherwise the next attempt
    // could choose the same keys, and count their bytes twice.
    KIWI_RETURN_IF_ERROR(local_.Log({std::string(commands::kExpireCommand)}));
  }
  return {StatusCode::kBusy, "the target is evicting keys"};
}

uint64_t StepServer::MemoryLimit() const {
  return static_cast<uint64_t>(local_.keyspace->Get(&keyspace::KeyspaceOptions::maxmemory));
}

void StepServer::Tick() {
  if (!local_.node->is_leader() || !local_.serves()) return;
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (!state->garbage.empty()) Purge();
  if (const Migration* const import = CurrentImport(*state)) WatchImport(*import);
}

void StepServer::Purge() {
  if (purging_.exchange(true)) return;
  local_.store->Propose(commands::MakePurgeCommand(), [this](const Status& status) {
    purging_ = false;
    if (status.ok()) thread_.Wake();
  });
}

// Asks the source about an idle import, and abandons an import that has been in kCopying for ten
// minutes without progress. This matters only if the source is gone or has lost its log, because
// otherwise the source ends the migration.
void StepServer::WatchImport(const Migration& import) {
  constexpr int64_t kInquireMs = 5000;
  constexpr int64_t kAbandonMs = 600'000;
  if (import != watched_) {
    watched_ = import;
    changed_ms_ = inquired_ms_ = channel_.NowMs();
  }
  if (channel_.NowMs() - inquired_ms_ < kInquireMs) return;
  inquired_ms_ = channel_.NowMs();
  (void)channel_.Send({.step = {StepKind::kInquire, import}}, kInquireMs);
  if (import.phase != Phase::kCopying || inquired_ms_ - changed_ms_ < kAbandonMs) return;
  Step step{StepKind::kGiveUp, import};
  step.migration.error = "the source has sent nothing for ten minutes";
  (void)channel_.Log(step);
}

}  // namespace kiwi::shards
