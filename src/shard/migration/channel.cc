#include "shard/migration/channel.h"

#include <utility>

#include "commands/cluster/migration_log.h"
#include "commands/cluster/shared_state.h"
#include "shard/core/codec.h"

namespace kiwi::shard {

Status Channel::Log(const Step& step) const {
  return local_.waiter->Log(commands::MakeStepCommand(step));
}

Status Channel::Sync() const {
  constexpr int64_t kTimeoutMs = 3000;
  return local_.waiter->AwaitSynced(kTimeoutMs);
}

Channel::Pending Channel::Send(const StepRequest& request, std::string_view keys,
                               int64_t timeout_ms) const {
  const Step& step = request.step;
  const ShardId to = step.kind < StepKind::kBegin ? step.migration.source : step.migration.target;
  const Method method =
      step.kind == StepKind::kChunk ? Method::kMigrationChunk : Method::kMigrationStep;
  std::string bytes = Encode(request);
  bytes.append(keys);
  return local_.waiter->SendToLeader(to, method, std::move(bytes), timeout_ms);
}

uint64_t Channel::SharedVersion() const {
  const keyspace::StripeLock lock(*local_.keyspace, StripeOfSlot(0), keyspace::LockMode::kShared);
  return commands::SharedVersion(local_.keyspace->records());
}

}  // namespace kiwi::shard
