#include "request/transaction_steps.h"

#include "base/hash.h"
#include "keyspace/slot_states.h"

namespace kiwi::request {
namespace {

// Returns true if the key has changed between the WATCH and the point in time given by `access`.
bool WatchedKeyChanged(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
                       const raft::WatchedKey& watch) {
  // The number of databases may have shrunk since WATCH.
  if (watch.db >= static_cast<uint64_t>(keyspace.databases())) return true;
  // Treat the key as changed if this shard no longer serves its hash slot, because another shard
  // may have modified it.
  if (keyspace.slots().hides(KeySlot(watch.key))) return true;
  const keyspace::Db db(keyspace, static_cast<int>(watch.db), access);
  return db.ChangedSince(watch.key, watch.index, watch.existed);
}

}  // namespace

TransactionVerdict CheckTransaction(keyspace::Keyspace& keyspace,
                                    const keyspace::AccessContext& access,
                                    std::span<const raft::WatchedKey> watches,
                                    std::span<const TransactionStep> steps) {
  for (const raft::WatchedKey& watch : watches) {
    if (WatchedKeyChanged(keyspace, access, watch)) return TransactionVerdict::kWatchedKeyChanged;
  }
  commands::TransactionEstimate estimate(keyspace, access);
  for (const TransactionStep& step : steps) {
    if (step.write != nullptr && !estimate.Add(*step.write, step.args, step.db)) {
      return TransactionVerdict::kOverBudget;
    }
  }
  return TransactionVerdict::kRun;
}

}  // namespace kiwi::request
