// Decides whether a transaction runs, and runs its commands. Every transaction passes through this
// file, so all nodes apply the same writes with the same seeds and the same budget.
//
// The client's node builds the steps from the queued commands, which include the reads, and sends
// the replies (TransactionRunner). Other nodes build the steps from the log record, which holds
// only the writes, and discard the replies (Applier). The caller must hold the transaction's stripe
// locks.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "commands/core/budget.h"
#include "commands/core/handler_call.h"
#include "commands/core/runaways.h"
#include "engine/thread_state.h"
#include "engine/transaction.h"
#include "keyspace/defrag_cursor.h"
#include "keyspace/growing_lock.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/tier.h"
#include "raft/node/entry_codec.h"

namespace kiwi::engine {

// One command of a transaction. For a command that is not in the log record, such as a read, all
// fields keep their default values.
struct TransactionStep {
  bool logged = false;
  const commands::Command* write = nullptr;  // Null if the logged command is invalid.
  commands::Args args = {};                  // The logged form.
  int64_t db = 0;
};

enum class TransactionVerdict : uint8_t {
  kRun,
  kWatchedKeyChanged,
  kOverBudget,
  kAfterRunaways,
  kHeadroomUsedUp
};

// Decides whether the transaction runs. The decision depends only on its log record and the keys.
TransactionVerdict CheckTransaction(keyspace::Keyspace& keyspace,
                                    const keyspace::AccessContext& access,
                                    const raft::Watches& watches,
                                    std::span<const TransactionStep> steps);

// Runs a transaction that has passed CheckTransaction. `seed` is the seed of its log record.
// `exclusive` has stripes that the caller holds exclusively, unless it has a GrowingLock.
//
// Calls `visit(index, run_write)` for each step in order. If the step has a write, `visit` must
// call `run_write(reply, deferred, client_id)` exactly once. `visit` returns false to skip the
// remaining steps, which only a transaction without writes may do.
template <typename Visit>
void RunTransaction(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
                    uint64_t seed, keyspace::StripeSet exclusive,
                    std::span<const TransactionStep> steps, const Visit& visit) {
  commands::Budget budget(keyspace);
  budget.LimitWork(access.user_limit.work);
  uint64_t ordinal = 0;  // The step's position in the log record.
  for (size_t i = 0; i < steps.size(); ++i) {
    const TransactionStep& step = steps[i];
    const auto run_write = [&](resp::ReplyWriter& reply, commands::DeferredReply* deferred,
                               uint64_t client_id) {
      commands::CallHandler(keyspace, *step.write,
                            {.args = step.args,
                             .db = step.db,
                             .access = access,
                             .seed = CommandSeed(seed, ordinal),
                             .client_id = client_id,
                             .deferred = deferred,
                             .budget = &budget},
                            reply);
    };
    if (!visit(i, run_write)) return;
    if (step.logged) ++ordinal;
    // Nobody else can spill or defragment the locked stripes. A net loop must not wait, and runs
    // only short transactions without cold keys.
    if (step.write != nullptr && CurrentLoop() == nullptr) {
      const keyspace::StripeSet held = keyspace::GrowingLock::HeldOr(exclusive);
      if (keyspace::Tier::Get() != nullptr) (void)keyspace.spiller().Relieve(0, held);
      keyspace::InlineDefrag::Of(keyspace).AfterWrite(held);
    }
  }
  if (budget.work_left() < 0 && commands::CountsAllRunaways(access))
    commands::NoteRunaway(keyspace.metadata(), access);
}

}  // namespace kiwi::engine
