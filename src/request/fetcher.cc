#include "request/fetcher.h"

#include <algorithm>
#include <string>

#include "base/memory_account.h"
#include "commands/core/handler_call.h"
#include "keyspace/event_rules.h"
#include "request/command_recorder.h"
#include "request/errors.h"
#include "request/thread_state.h"

namespace kiwi::request {
namespace {

constexpr uint64_t kFetchedAheadBytesMax = 16 << 20;
constexpr std::string_view kTooColdError =
    "OOM the values that the request names exceed a quarter of storage.tier-memory";

// Larger fetches would push out the values of other requests, and then their own.
uint64_t FetchedBytesMax() { return keyspace::Tier::Get()->options().memory_bytes / 4; }

}  // namespace

// --- CallFetch ---

void CallFetch::AddCall(const commands::Command* command, commands::Args args, int64_t db) {
  using Need = keyspace::Fetch::Need;
  keyspace::Tier& tier = *keyspace::Tier::Get();
  if (command == nullptr || !commands::CommandTable::ArityOk(*command, args.size()) ||
      !commands::HasDatabase(keyspace_, static_cast<uint64_t>(db)) ||
      tier.store().live_rows() == 0 || tier.options().mode == keyspace::SpillMode::kAllUnfetched ||
      (may_block_ == MayBlock::kNo && waits())) {
    return;
  }
  Need need = Need::kAny;
  if (const auto ignores = command->spec->ignores_value; ignores != nullptr && ignores(args)) {
    // A write first removes a key that has expired, and the event for that may carry its value.
    if (!command->Is(commands::kWrite) || keyspace_.event_rules().stripes().empty()) return;
    need = Need::kExpiring;
  }
  positions_.clear();
  if (!commands::CommandTable::KeyPositions(*command, args, &positions_)) return;
  // A script may use keys that it has not declared.
  const bool names_all = !command->Is(commands::kScript) &&
                         (positions_.empty() ||
                          commands::CommandTable::Stripes(*command, args).bits() != ~uint64_t{0});
  uncertain_ |= may_block_ == MayBlock::kNo && !names_all;
  for (const int i : positions_)
    uncertain_ |= !fetch_.Add(static_cast<int>(db), args[static_cast<size_t>(i)], need);
}

void CallFetch::AddQueue(const QueuedCommands& queue, int db) {
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    AddCall(queued.command, queued.Args(), db);
    db = queued.Selects(keyspace_.databases()).value_or(db);
  }
}

bool CallFetch::full() const {
  return fetch_.bytes() >= std::min(kFetchedAheadBytesMax, FetchedBytesMax() / 4);
}

uint64_t CallFetch::CountBytes() {
  fetch_.RemoveRepeats();
  return fetch_.bytes();
}

bool CallFetch::Run() {
  if (!waits()) return true;
  if (may_block_ == MayBlock::kNo) return false;
  fetch_.Run(FetchedBytesMax());
  return true;
}

// --- Fetcher ---

std::optional<Step> Fetcher::Await(Batch& batch, Request& request) {
  const MayBlock may_block = ThreadMayBlock();
  CallFetch fetch(&keyspace_, may_block);
  if (request.is_exec()) {
    fetch.AddQueue(batch.session().multi.queue, request.db);
  } else {
    fetch.AddCall(request.command, batch.ArgsOf(request), request.db);
  }
  if (!fetch.waits()) return std::nullopt;
  if (may_block == MayBlock::kNo) return batch.MoveToWorker();

  const uint64_t bytes = fetch.CountBytes();
  if (bytes > FetchedBytesMax()) return recorder_.Reject(batch, request, kTooColdError);
  // A write keeps its values in memory until the store can take them again.
  const bool writes = request.is_exec() ? batch.session().multi.queue.has_write()
                                        : request.command->Is(commands::kWrite);
  if (writes && keyspace::Tier::Get()->store().failed())
    return recorder_.Reject(batch, request, kShortOfSpaceError);
  // Once they are attached, the values count toward the tier's limit instead.
  memory::Reservation room(memory::Use::kReads);
  if (!room.TryResize(bytes)) return recorder_.Reject(batch, request, memory::kNoRoomError);
  // A later request may turn out to be refused, or to run in another database. That wastes a read.
  for (size_t i = batch.pass.next + 1; i < batch.requests.size() && !fetch.full(); ++i)
    fetch.AddCall(batch.requests[i].command, batch.ArgsOf(batch.requests[i]), request.db);
  room.Resize(std::min(fetch.CountBytes(), FetchedBytesMax()));
  fetch.Run();
  return std::nullopt;
}

}  // namespace kiwi::request
