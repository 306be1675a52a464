// The specs of the transaction commands. The session runs them: they are about what it queues.
#include "commands/core/command.h"

namespace kiwi::commands {
namespace {

constexpr uint32_t kTransactionFlags = kNoScript | kLoading | kStale | kTransaction;

constexpr CommandSpec kTransactionCommands[] = {
    {.name = "multi",
     .arity = 1,
     .flags = kTransactionFlags | kFast | kNoMulti | kAllowBusy,
     .group = Group::kTransactions,
     .categories = kCatTransaction,
     .since = "1.2.0",
     .complexity = "O(1)",
     .summary = "Begins a transaction: what follows is queued.",
     .special = Special::kMulti},
    {.name = "exec",
     .arity = 1,
     .flags = kTransactionFlags | kSkipSlowlog,
     .group = Group::kTransactions,
     .categories = kCatTransaction,
     .since = "1.2.0",
     .complexity = "Depends on commands in the transaction",
     .summary = "Runs all queued commands as one.",
     .special = Special::kExec},
    {.name = "discard",
     .arity = 1,
     .flags = kTransactionFlags | kFast | kAllowBusy,
     .group = Group::kTransactions,
     .categories = kCatTransaction,
     .since = "2.0.0",
     .complexity = "O(N), when N is the number of queued commands",
     .summary = "Ends a transaction without running it.",
     .special = Special::kDiscard},
    {.name = "watch",
     .arity = -2,
     .flags = kTransactionFlags | kFast | kNoMulti | kAllowBusy,
     .keys = {1, -1, 1},
     .group = Group::kTransactions,
     .categories = kCatTransaction,
     .since = "2.2.0",
     .complexity = "O(1) for every key.",
     .summary = "Makes the next EXEC depend on these keys staying as they are.",
     .key_flags = kKeyRO,
     .special = Special::kWatch},
    {.name = "unwatch",
     .arity = 1,
     .flags = kTransactionFlags | kFast | kAllowBusy,
     .group = Group::kTransactions,
     .categories = kCatTransaction,
     .since = "2.2.0",
     .complexity = "O(1)",
     .summary = "Forgets all watched keys.",
     .special = Special::kUnwatch},
};

}  // namespace

std::span<const CommandSpec> TransactionCommands() { return kTransactionCommands; }

}  // namespace kiwi::commands
