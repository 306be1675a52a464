#include "shard/directory/loss_guard.h"

#include <memory>
#include <utility>

#include "base/hash.h"
#include "base/log.h"
#include "commands/cluster/reconnect_log.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kLossGuardTickMs = 100;
// Clients are refused for this long after a mistaken call. Shards that list this node call far more often.
constexpr int64_t kMistakenHoldsNs = 5'000'000'000;

}  // namespace

LossGuard::LossGuard(const LocalShard& local, std::function<void(bool)> refuse_clients)
    : local_(local), refuse_clients_(std::move(refuse_clients)) {
  local_.store->Subscribe([this] { thread_.Wake(); });
}

Status LossGuard::Start() {
  if (const std::vector<std::string> command = DueCommand(); !command.empty()) {
    KIWI_RETURN_IF_ERROR(local_.store->Execute(command));
  }
  return thread_.Start("kiwi-loss", kLossGuardTickMs, [this] {
    WatchForLostState();
    // After a failure, the next tick tries again.
    if (std::vector<std::string> command = DueCommand(); !command.empty()) {
      (void)local_.waiter->Log(std::move(command));
    }
  });
}

std::vector<std::string> LossGuard::DueCommand() const {
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (!state->sharded() || !local_.node->is_leader()) return {};
  const raft::Membership membership = local_.node->membership();
  const uint64_t history =
      Hash64(std::to_string(membership.loss_accepted_term), membership.cluster_id) | 1;
  if (state->history == history) return {};
  if (state->history != 0) {
    KIWI_LOG(kWarn,
             "this shard may have lost writes, and serves nothing until kiwi-ctl shard reconnect "
             "shard={}",
             state->id);
  }
  return {std::string(commands::kShardHistoryCommand), std::to_string(history),
          std::to_string(membership.cluster_id)};
}

void LossGuard::WatchForLostState() {
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (local_.bus->TakeMistaken()) mistaken_until_ns_ = now_ns + kMistakenHoldsNs;
  const bool refuse = now_ns < mistaken_until_ns_ && !local_.store->state()->sharded();
  if (std::exchange(refusing_, refuse) == refuse) return;
  refuse_clients_(refuse);
  if (refuse) {
    KIWI_LOG(kWarn,
             "refusing clients, because a sharded cluster expects a shard at this address and this "
             "node has no data of it");
  }
}

}  // namespace kiwi::shard
