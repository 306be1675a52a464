#include "shard/directory/loss_guard.h"

#include <memory>
#include <utility>

#include "base/hash.h"
#include "base/log.h"
#include "commands/cluster/reconnect_log.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kLossGuardTickMs = 100;

}  // namespace

LossGuard::LossGuard(const LocalShard& local, BlockingCalls* calls)
    : local_(local), calls_(*calls) {
  local_.store->Subscribe([this] { thread_.Wake(); });
}

Status LossGuard::Start() {
  if (const std::vector<std::string> command = DueCommand(); !command.empty()) {
    KIWI_RETURN_IF_ERROR(local_.store->Execute(command));
  }
  return thread_.Start("shard-loss", kLossGuardTickMs, [this] {
    // After a failure, the next tick tries again.
    if (std::vector<std::string> command = DueCommand(); !command.empty()) {
      (void)calls_.Execute(std::move(command));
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

}  // namespace kiwi::shard
