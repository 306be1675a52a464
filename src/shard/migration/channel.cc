#include "shard/migration/channel.h"

#include <chrono>
#include <memory>
#include <thread>
#include <utility>

#include "commands/cluster/migration_log.h"
#include "commands/cluster/shared_state.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

Status ShuttingDown() { return {StatusCode::kAborted, "the node is shutting down"}; }

std::pair<Channel::Pending, Bus::Reply> MakePending() {
  const auto promise = std::make_shared<std::promise<Result<std::string>>>();
  return {promise->get_future(),
          [promise](Result<std::string> reply) { promise->set_value(std::move(reply)); }};
}

}  // namespace

Status Channel::Log(const Step& step) const {
  auto [pending, reply] = MakePending();
  local_.store->Propose(commands::MakeStepCommand(step),
                        [done = std::move(reply)](const Status& status) {
                          done(status.ok() ? Result<std::string>(std::string()) : status);
                        });
  return Await(pending).status();
}

// The commit index covers the entry that this node is still applying.
Status Channel::Sync() const {
  constexpr int64_t kTimeoutMs = 3000;
  const raft::LogIndex index = local_.node->GetStatus().commit_index;
  for (const int64_t end_ms = NowMs() + kTimeoutMs; !local_.store->IsSynced(index);) {
    if (thread_.stopping()) return ShuttingDown();
    if (NowMs() > end_ms)
      return {StatusCode::kUnavailable, "no majority of the shard has synced its log"};
    std::this_thread::sleep_for(std::chrono::microseconds(500));
  }
  return {};
}

Channel::Pending Channel::Send(const StepRequest& request, std::string_view keys,
                               int64_t timeout_ms) const {
  const Step& step = request.step;
  const ShardId to = step.kind < StepKind::kBegin ? step.migration.source : step.migration.target;
  const Method method =
      step.kind == StepKind::kChunk ? Method::kMigrationChunk : Method::kMigrationStep;
  std::string bytes = Encode(request);
  bytes.append(keys);
  auto [pending, reply] = MakePending();
  local_.router->CallLeader(to, method, std::move(bytes), timeout_ms, std::move(reply));
  return std::move(pending);
}

Result<std::string> Channel::Await(Pending& pending) const {
  while (pending.wait_for(std::chrono::milliseconds(20)) != std::future_status::ready) {
    if (thread_.stopping()) return ShuttingDown();
  }
  return pending.get();
}

uint64_t Channel::SharedVersion() const {
  keyspace::StripeSet any;
  any.AddSlot(0);
  const keyspace::StripeLock lock(*local_.keyspace, any, keyspace::LockMode::kShared);
  return commands::SharedVersion(local_.keyspace->records());
}

}  // namespace kiwi::shard
