#include "shard/migration/channel.h"

#include <utility>

#include "base/fields.h"
#include "commands/cluster/migration_log.h"
#include "shard/core/check_in.h"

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

// A target that is the witness logs the commit when it activates.
Status Channel::TellWitness(const Migration& migration) const {
  constexpr int64_t kTimeoutMs = 2000;
  const ShardId witness = WitnessOf(migration.source, local_.store->state()->directory);
  if (witness == migration.target || witness == kNoShard) return {};
  const StepRequest request = {.step = {StepKind::kWitness, migration}};
  const Result<std::string> reply =
      local_.waiter->CallLeader(witness, Method::kMigrationStep, Encode(request), kTimeoutMs);
  if (reply.ok()) return {};
  return {StatusCode::kBusy, "the witness, " + ShardName(witness) +
                                 ", does not answer: " + std::string(reply.status().message())};
}

}  // namespace kiwi::shard
