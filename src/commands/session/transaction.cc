// The specs of the transaction commands. The session runs them: they are about what it queues.
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

constexpr uint32_t kTransactionFlags = kNoScript | kLoading | kStale | kTransaction;

constexpr CommandSpec kTransactionCommands[] = {
    Spec("multi", nullptr, 1, kTransactionFlags | kFast | kNoMulti | kAllowBusy, kNoKeys,
         {"", "1.2.0", "O(1)", "Begins a transaction: what follows is queued."},
         {.special = Special::kMulti}),
    Spec(
        "exec", nullptr, 1, kTransactionFlags | kSkipSlowlog, kNoKeys,
        {"", "1.2.0", "Depends on commands in the transaction", "Runs all queued commands as one."},
        {.special = Special::kExec}),
    Spec("discard", nullptr, 1, kTransactionFlags | kFast | kAllowBusy, kNoKeys,
         {"", "2.0.0", "O(N), when N is the number of queued commands",
          "Ends a transaction without running it."},
         {.special = Special::kDiscard}),
    Spec("watch", nullptr, -2, kTransactionFlags | kFast | kNoMulti | kAllowBusy, AllKeys(kKeyRO),
         {"key...", "2.2.0", "O(1) for every key.",
          "Makes the next EXEC depend on these keys staying as they are."},
         {.special = Special::kWatch}),
    Spec("unwatch", nullptr, 1, kTransactionFlags | kFast | kAllowBusy, kNoKeys,
         {"", "2.2.0", "O(1)", "Forgets all watched keys."}, {.special = Special::kUnwatch}),
};

}  // namespace

Family TransactionCommands() { return {Group::kTransactions, kTransactionCommands}; }

}  // namespace kiwi::commands
