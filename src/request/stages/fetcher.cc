#include "request/stages/fetcher.h"

#include <algorithm>
#include <string>

#include "base/memory_account.h"
#include "base/scheduler/worker_pool.h"
#include "engine/errors.h"
#include "engine/lookahead.h"
#include "engine/thread_state.h"

namespace kiwi::request {

std::optional<Step> Fetcher::Fetch(Batch& batch, const Request& request) {
  constexpr std::string_view kTooColdError =
      "OOM the values that the request names exceed a quarter of storage.tier-memory";
  const MayBlock may_block = engine::ThreadMayBlock();
  engine::CallFetch fetch(&keyspace_, may_block);
  if (request.is_exec()) {
    fetch.AddQueue(batch.session().multi.queue, request.db);
  } else {
    fetch.AddCall(request.command, batch.ArgsOf(request), request.db);
  }
  if (!fetch.waits()) return std::nullopt;
  if (may_block == MayBlock::kNo) return Step::kMoveToWorker;

  const uint64_t bytes = fetch.CountBytes();
  if (bytes > engine::CallFetch::BytesMax()) return batch.Reject(kTooColdError);
  // A write turns its cold values into new rows, so it adds data to the disk.
  const bool writes = request.is_exec() ? batch.session().multi.queue.has_write()
                                        : request.command->Is(commands::kWrite);
  // A deletion must work, although it fetches a value for the event of its expiry.
  const auto ignores = request.command->spec->ignores_value;
  if (writes && node_.short_of_space() && (ignores == nullptr || !ignores(batch.ArgsOf(request))))
    return batch.Reject(engine::kShortOfSpaceError);
  // Once they are attached, the values count toward the tier's limit instead.
  memory::Reservation room(memory::Use::kReads);
  if (!room.TryResize(bytes)) return batch.Reject(memory::kNoRoomError);
  // A later request may turn out to be refused, or to run in another database. That wastes a read.
  for (size_t i = batch.pass.next + 1; i < batch.requests.size() && !fetch.full(); ++i)
    fetch.AddCall(batch.requests[i].command, batch.ArgsOf(batch.requests[i]), request.db);
  room.Resize(std::min(fetch.CountBytes(), engine::CallFetch::BytesMax()));
  // Low stays within its workers, which also spares the disk. Nobody has asked that of a heavy
  // user.
  if (batch.priority() == scheduler::Priority::kHeavy) {
    scheduler::WorkerPool::AwaitDisk([&fetch] { fetch.Run(); });
  } else {
    fetch.Run();
  }
  return std::nullopt;
}

}  // namespace kiwi::request
