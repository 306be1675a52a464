#include "engine/transaction_steps.h"

#include <algorithm>
#include <vector>

#include "commands/scripting/script_call.h"
#include "keyspace/modified_cells.h"
#include "keyspace/old_rules.h"
#include "keyspace/slot_states.h"
#include "keyspace/watch.h"

namespace kiwi::engine {
namespace {

// Returns true if a watched key has vanished or, for a log record, has changed since its proposal.
bool AnyWatchFails(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
                   const raft::Watches& watches) {
  std::vector<keyspace::CheckedKey> keys;
  for (const raft::WatchedKey& watch : watches.keys) {
    // The number of databases may have shrunk since WATCH.
    if (watch.db >= static_cast<uint64_t>(keyspace.databases())) return true;
    const auto key = keyspace::HashedKey::Of(watch.key, keyspace.hash_seed());
    // Another shard may have modified the key.
    if (keyspace.slots().hides(key.slot)) return true;
    const keyspace::Db db(keyspace, static_cast<int>(watch.db), access);
    // Expiry counts as a change, even if no log entry has removed the key yet.
    if (watch.existed && db.FindNoTouch(watch.key) == nullptr) return true;
    if (watches.since == kNeverLogged) continue;
    if (!Follows(access, keyspace::old::kChangesByCell)) {
      keys.push_back({.db = db.index(), .key = key});
    } else if (keyspace::CellHasChanged(db, key, watch.since, watch.existed)) {
      return true;
    }
  }
  if (keys.empty()) return false;
  keyspace::FindChanged(keyspace, watches.since, keys);
  return std::ranges::any_of(keys, &keyspace::CheckedKey::changed);
}

}  // namespace

TransactionVerdict CheckTransaction(keyspace::Keyspace& keyspace,
                                    const keyspace::AccessContext& access,
                                    const raft::Watches& watches,
                                    std::span<const TransactionStep> steps) {
  if (AnyWatchFails(keyspace, access, watches)) return TransactionVerdict::kWatchedKeyChanged;
  commands::TransactionEstimate estimate(keyspace, access);
  for (const TransactionStep& step : steps) {
    if (step.write == nullptr) continue;
    const auto headroom = commands::LoggedHeadroom(step.args);
    if (headroom && headroom->IsUsedUp(keyspace.metadata()))
      return TransactionVerdict::kHeadroomUsedUp;
    if (!estimate.Add(*step.write, step.args, step.db)) {
      return commands::Budget::ForEntry(keyspace, access).reduced()
                 ? TransactionVerdict::kAfterRunaways
                 : TransactionVerdict::kOverBudget;
    }
    if (headroom) estimate.LimitGrowth(headroom->Allowance());
  }
  return TransactionVerdict::kRun;
}

}  // namespace kiwi::engine
