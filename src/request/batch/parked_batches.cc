#include "request/batch/parked_batches.h"

#include <map>
#include <optional>
#include <utility>

namespace kiwi::request {

using connection::ClientRecord;

ParkedBatches::ParkedBatches(runtime::Runtime* runtime, Dispatcher* dispatcher)
    : runtime_(*runtime), dispatcher_(*dispatcher) {
  runtime_.OnStop(runtime::Phase::kBeforeDrain, [this] { EndAll(); });
}

void ParkedBatches::Add(Batch& batch, Event awaited) {
  auto& [event, deadline] = awaited;
  if (!deadline) return event.OnReady([this, &batch](const Status&) { Resume(batch); });

  const SessionState& session = batch.session();
  const uint64_t id = session.id();
  uint64_t number = kAnyWait;
  bool interrupted = false;
  {
    MutexLock lock(mu_);
    number = ++last_number_;
    Entry& entry = entries_[id] = {number, &batch, event};
    if (const runtime::Duration left = deadline->left(); left != runtime::Duration::max())
      entry.timeout = runtime_.In(left, [this, id, number] { End(id, number); });
    // Whoever sets one of these flags looks in entries_ afterwards, so one side sees the other.
    interrupted = *runtime_.stopping() || session.closed() ||
                  (session.record->unblocked() && session.record->Has(ClientRecord::kWaits));
  }
  if (interrupted) return End(id, number);
  event.OnReady([this, id, number](const Status&) { End(id, number); });
}

void ParkedBatches::End(uint64_t client_id, uint64_t number) {
  decltype(entries_)::node_type ended;
  {
    MutexLock lock(mu_);
    const auto found = entries_.find(client_id);
    if (found == entries_.end() || (number != kAnyWait && number != found->second.number)) return;
    ended = entries_.extract(found);
  }
  runtime_.Cancel(ended.mapped().timeout);
  ended.mapped().event.Cancel();
  Resume(*ended.mapped().batch);
}

void ParkedBatches::EndAll() {
  std::map<uint64_t, uint64_t> ids_by_number;
  {
    MutexLock lock(mu_);
    for (const auto& [id, entry] : entries_) ids_by_number[entry.number] = id;
  }
  for (const auto& [number, id] : ids_by_number) End(id, number);
}

void ParkedBatches::Resume(Batch& batch) {
  batch.session().record->SetFlag(ClientRecord::kBlocked, false);
  dispatcher_.Resume(batch);
}

}  // namespace kiwi::request
