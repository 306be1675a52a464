#include "shard/node/service.h"

#include <memory>
#include <utility>
#include <vector>

#include "acl/writes.h"
#include "base/fields.h"
#include "commands/cluster/shard_state.h"
#include "commands/cluster/shared_state.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kDirectorySyncTimeoutMs = 3000;

Status AsRepeatable(const Status& status) {
  if (status.code() != StatusCode::kUnavailable) return status;
  return {StatusCode::kBusy, std::string(status.message())};
}

std::vector<std::string> CommandOf(const DirectoryChange& change) {
  return {std::string(commands::kDirectoryCommand), Encode(change)};
}

}  // namespace

Status LocalShard::CheckServes() const {
  if (serves()) return {};
  return {StatusCode::kBusy, ShardName(self->group().shard) + " does not serve"};
}

SharedCopy LocalShard::ReadShared() const {
  const keyspace::StripeLock lock(*keyspace, keyspace::StripeSet::OfSlot(0),
                                  keyspace::LockMode::kShared);
  const uint64_t version = commands::SharedVersion(keyspace->records());
  if (version <= 1 && store->state()->id == kFirstShard &&
      (!acl::UsersAreSettled(keyspace->records()) || !keyspace->settled())) {
    return {};
  }
  return {version, commands::EncodeSharedState(*keyspace)};
}

Status LocalShard::SyncChanges() const {
  return AsRepeatable(waiter->AwaitSynced(kDirectorySyncTimeoutMs));
}

Result<bool> LocalShard::LogIfNew(const DirectoryChange& change) const {
  const std::shared_ptr<const ShardState> before = store->state();
  ShardState after = *before;
  if (!ApplyDirectoryChange(after, change).ok() || after == *before) return false;
  KIWI_RETURN_IF_ERROR(AsRepeatable(waiter->Log(CommandOf(change))));
  return true;
}

Status LocalShard::LogDurably(const DirectoryChange& change, const Actor& actor) const {
  KIWI_RETURN_IF_ERROR(AsRepeatable(waiter->Log(CommandOf(change), actor)));
  return SyncChanges();
}

}  // namespace kiwi::shard
