// maxmemory: refuses writes that may add more than there is room for.
#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using commands::kUnknownGrowth;
using keyspace::LockMode;
using keyspace::StripeLock;

namespace {

// A pass takes at least this many bytes at once, so that its small writes share them.
constexpr uint64_t kReservationBytesMin = 4096;

}  // namespace

bool Executor::ReserveMemory(Batch& batch, uint64_t bytes) {
  Pass::Reservation& reservation = batch.pass.reservation;
  if (bytes > reservation.left) {
    const uint64_t taken = std::max(bytes, kReservationBytesMin);
    if (!memory_.Take(max_memory(), taken)) return false;
    reservation.taken += taken;
    reservation.left += taken;
  }
  reservation.left -= bytes;
  reservation.growth += bytes;
  return true;
}

void Executor::ReleaseMemory(Batch& batch) {
  memory_.Return(batch.pass.reservation.taken);
  memory_.Freed(batch.pass.reservation.freeing);
  batch.pass.reservation = {};
}

std::optional<Executor::Step> Executor::Evict(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  uint64_t most = GrowthOf(command, args, nullptr);
  if (most != kUnknownGrowth && ReserveMemory(batch, most)) return std::nullopt;
  if (command.spec->growth != nullptr) {
    // It depends on the keys, which the connection's writes before it may change.
    if (batch.has_pending_writes()) return Step::kEndPass;
    // It may look at many elements.
    if (CurrentLoop() != nullptr && !IsFast(command, args)) return HandOver(batch, request);
    const StripeLock lock(*keyspace_, CommandTable::Stripes(command, args), LockMode::kShared,
                          ThreadMayBlock());
    if (!lock.held()) return HandOver(batch, request);
    const keyspace::Db db(*keyspace_, request.db, ReadAccess(nullptr));
    most = GrowthOf(command, args, &db);
    if (ReserveMemory(batch, most)) return std::nullopt;
  }
  if (const std::optional<Step> step = EvictFirst(batch, request, most)) return step;
  if (ReserveMemory(batch, most)) return std::nullopt;  // others have made it
  return Refuse(batch, request, kOutOfMemoryError);
}

// Empty: no key may go, or none has to any more.
std::optional<Executor::Step> Executor::EvictFirst(Batch& batch, Request& request, uint64_t bytes) {
  if (!evictor_.enabled()) return std::nullopt;
  if (batch.has_pending_writes()) return Step::kEndPass;
  if (ThreadMayBlock() == MayBlock::kNo) return HandOver(batch, request);
  Evictor::Victims victims = evictor_.Choose(bytes);
  if (victims.keys.empty()) return std::nullopt;
  batch.pass.reservation.freeing += victims.bytes;
  return RemoveFirst(batch, std::move(victims.keys));
}

// A transaction fits as a whole, or does not run. What its commands do to each other's keys is not
// followed: a copy may be as large as the largest value that the transaction names, with all that its
// other commands add.
std::optional<Executor::Step> Executor::EvictForQueue(Batch& batch, Request& request) {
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
    const StripeLock lock(*keyspace_, queue.Stripes(), LockMode::kShared, ThreadMayBlock());
    if (!lock.held()) return HandOver(batch, request);
    bytes += copies * (queue.LargestValue(*keyspace_, ReadAccess(nullptr)) + bytes);
  }
  if (ReserveMemory(batch, bytes)) return std::nullopt;
  if (const std::optional<Step> step = EvictFirst(batch, request, bytes)) return step;
  if (ReserveMemory(batch, bytes)) return std::nullopt;
  batch.session().EndTransaction();
  return Refuse(batch, request,
                "EXECABORT Transaction discarded because of: " + std::string(kOutOfMemoryError));
}

}  // namespace kiwi::request
