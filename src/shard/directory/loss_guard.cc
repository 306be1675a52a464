#include "shard/directory/loss_guard.h"

#include <memory>
#include <string>
#include <utility>

#include "base/log.h"
#include "commands/cluster/reconnect_log.h"
#include "commands/cluster/shard.h"
#include "keyspace/keyspace.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kLossGuardTickMs = 100;
// Clients are refused for this long after a mistaken call. Shards that list this node call far more often.
constexpr int64_t kMistakenHoldsNs = 5'000'000'000;

}  // namespace

LossGuard::LossGuard(const LocalShard& local, Host host)
    : local_(local), host_(std::move(host)), awaits_shard_(host_.shard_required) {
  local_.store->Subscribe([this] { thread_.Wake(); });
}

Status LossGuard::Start() {
  WatchForShard();
  host_.await_shard(awaits_shard_);
  return thread_.Start("kiwi-loss", kLossGuardTickMs, [this] {
    WatchForShard();
    WatchForMistakenCalls();
    DetachIfSuperseded();
    WatchForDetachment();
  });
}

bool LossGuard::HoldsKeys() const {
  keyspace::StripeSet all;
  all.AddAll();
  const keyspace::StripeLock lock(*local_.keyspace, all, keyspace::LockMode::kShared);
  const StoredKeys keys = commands::FindStoredKeys(*local_.keyspace);
  return keys.in_first_database || keys.in_other_databases;
}

void LossGuard::WatchForShard() {
  if (!awaits_shard_ || (!local_.store->state()->sharded() && !HoldsKeys())) return;
  awaits_shard_ = false;
  host_.await_shard(false);
}

void LossGuard::WatchForMistakenCalls() {
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (local_.bus->TakeMistaken()) mistaken_until_ns_ = now_ns + kMistakenHoldsNs;
  const bool mistaken = now_ns < mistaken_until_ns_ && !local_.store->state()->sharded();
  if (std::exchange(mistaken_, mistaken) == mistaken) return;
  host_.refuse_clients(mistaken);
  if (mistaken) {
    KIWI_LOG(kWarn,
             "refusing clients, because a sharded cluster expects a shard at this address and this "
             "node has no data of it");
  }
}

// A removed shard is not detached, because it has no slots and only redirects clients. If logging fails, the next
// refused call leads here again.
void LossGuard::DetachIfSuperseded() {
  const uint64_t superseded = local_.bus->TakeSuperseded();
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (superseded != state->directory.deployment || state->directory.Find(state->id) == nullptr ||
      !local_.node->is_leader()) {
    return;
  }
  (void)local_.waiter->Log({std::string(commands::kShardDetachCommand),
                            std::to_string(local_.node->membership().cluster_id),
                            std::to_string(superseded)});
}

void LossGuard::WatchForDetachment() {
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (std::exchange(detached_, state->detached()) || !detached_) return;
  KIWI_LOG(kWarn,
           "this shard may have lost writes, and serves nothing until kiwi-ctl shard reconnect "
           "shard={}",
           state->id);
}

}  // namespace kiwi::shard
