#include "shard/directory/log_change.h"

#include <string>
#include <utility>

#include "commands/cluster/shard.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kDirectorySyncTimeoutMs = 3000;

Status AsRepeatable(const Status& status) {
  if (status.code() != StatusCode::kUnavailable) return status;
  return {StatusCode::kBusy, std::string(status.message())};
}

}  // namespace

Status LogCommand(Waiter& waiter, std::vector<std::string> command) {
  return AsRepeatable(waiter.Log(std::move(command)));
}

Status LogChange(Waiter& waiter, const DirectoryChange& change) {
  return LogCommand(waiter, {std::string(commands::kDirectoryCommand), Encode(change)});
}

Status SyncChanges(Waiter& waiter) {
  return AsRepeatable(waiter.AwaitSynced(kDirectorySyncTimeoutMs));
}

Status LogChangeDurably(Waiter& waiter, const DirectoryChange& change) {
  KIWI_RETURN_IF_ERROR(LogChange(waiter, change));
  return SyncChanges(waiter);
}

}  // namespace kiwi::shard
