// maxmemory: refuses writes that may add more than there is room for.
#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::server {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using commands::kUnknownGrowth;
using keyspace::LockMode;
using keyspace::ShardLock;

namespace {

// A pass takes at least this many bytes at once, so that its small writes share them.
constexpr uint64_t kRoomAtOnce = 4096;

}  // namespace

bool Executor::TakeRoom(Batch& batch, uint64_t bytes) {
  Pass::Room& room = batch.pass.room;
  if (bytes > room.left) {
    const uint64_t taken = std::max(bytes, kRoomAtOnce);
    if (!memory_.Take(max_memory(), taken)) return false;
    room.taken += taken;
    room.left += taken;
  }
  room.left -= bytes;
  room.growth += bytes;
  return true;
}

void Executor::ReturnRoom(Batch& batch) {
  memory_.Return(batch.pass.room.taken);
  memory_.Freed(batch.pass.room.freeing);
  batch.pass.room = {};
}

std::optional<Executor::Step> Executor::MakeRoom(Batch& batch, Item& item) {
  const Command& command = *item.command;
  const Args args = batch.ArgsOf(item);
  uint64_t most = GrowthOf(command, args, nullptr);
  if (most != kUnknownGrowth && TakeRoom(batch, most)) return std::nullopt;
  if (command.row->growth != nullptr) {
    // It depends on the keys, which the connection's writes before it may change.
    if (batch.has_pending_writes()) return Step::kEndPass;
    // It may look at many elements.
    if (CurrentLoop() != nullptr && !IsFast(command, args)) return HandOver(batch, item);
    const ShardLock lock(*keyspace_, CommandTable::Shards(command, args), LockMode::kShared,
                         ThreadMayBlock());
    if (!lock.held()) return HandOver(batch, item);
    const keyspace::Db db(*keyspace_, item.db, ReadMoment(nullptr));
    most = GrowthOf(command, args, &db);
    if (TakeRoom(batch, most)) return std::nullopt;
  }
  if (const std::optional<Step> step = EvictFirst(batch, item, most)) return step;
  if (TakeRoom(batch, most)) return std::nullopt;  // others have made it
  return Refuse(batch, item, kOutOfMemoryError);
}

// Empty: no key may go, or none has to any more.
std::optional<Executor::Step> Executor::EvictFirst(Batch& batch, Item& item, uint64_t bytes) {
  if (!evictor_.enabled()) return std::nullopt;
  if (batch.has_pending_writes()) return Step::kEndPass;
  if (ThreadMayBlock() == MayBlock::kNo) return HandOver(batch, item);
  Evictor::Victims victims = evictor_.Choose(bytes);
  if (victims.keys.empty()) return std::nullopt;
  batch.pass.room.freeing += victims.bytes;
  return RemoveFirst(batch, std::move(victims.keys));
}

// A transaction fits as a whole, or does not run. What its commands do to each other's keys is not
// followed: a copy may be as large as the largest value that the transaction names, with all that its
// other commands add.
std::optional<Executor::Step> Executor::MakeRoomForQueue(Batch& batch, Item& item) {
  const QueuedCommands& queue = batch.session().queue();
  uint64_t bytes = 0;
  uint64_t copies = 0;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.command->Is(commands::kDenyOom)) continue;
    const std::vector<std::string_view> args(queued.args.begin(), queued.args.end());
    const uint64_t most = GrowthOf(*queued.command, args, nullptr);
    if (most == kUnknownGrowth) {
      ++copies;
    } else {
      bytes += most;
    }
  }
  if (copies > 0) {
    if (batch.has_pending_writes()) return Step::kEndPass;
    const ShardLock lock(*keyspace_, queue.Shards(), LockMode::kShared, ThreadMayBlock());
    if (!lock.held()) return HandOver(batch, item);
    bytes += copies * (queue.LargestValue(*keyspace_, ReadMoment(nullptr)) + bytes);
  }
  if (TakeRoom(batch, bytes)) return std::nullopt;
  if (const std::optional<Step> step = EvictFirst(batch, item, bytes)) return step;
  if (TakeRoom(batch, bytes)) return std::nullopt;
  batch.session().EndTransaction();
  return Refuse(batch, item,
                "EXECABORT Transaction discarded because of: " + std::string(kOutOfMemoryError));
}

}  // namespace kiwi::server
