// Tells which commands a net loop may run itself, and which the circuit breaker guards.
#pragma once

#include <cstddef>

#include "commands/core/blocking.h"
#include "commands/core/command.h"

namespace kiwi::request {

// A net loop runs no batch with more bytes of requests than this, and applies no pass with more.
inline constexpr size_t kFastBytes = size_t{1} << 20;

// Returns true if a net loop may run the command with these arguments.
inline bool IsFast(const commands::Command& command, commands::Args args) {
  const commands::CommandSpec& spec = *command.spec;
  return command.Is(commands::kFast | commands::kCheap) && args.size() <= spec.fast_args_max &&
         (spec.is_short == nullptr ||
          (commands::CommandTable::ArityOk(command, args.size()) && spec.is_short(args)));
}

// Returns true if a net loop may begin the call even if it is not fast: it puts a write into the log, looks whether the
// client must wait, or runs the call if it works on small values (small_values.h). The rest is left to a worker. So
// nearly all writes and waits of different clients take effect in the order in which they came. Scripts and MIGRATE do
// more than that.
inline bool IsBegunByLoop(const commands::Command& command, commands::Args args) {
  constexpr size_t kFewArguments = 64;
  if (args.size() > kFewArguments || !commands::CommandTable::ArityOk(command, args.size()))
    return false;
  if (command.Is(commands::kBlocking) && command.spec->blocking->timeout_ms(args)) return true;
  if (command.Is(commands::kScript) || command.Is(commands::Special::kMigrate)) return false;
  return command.Is(commands::kWrite) ||
         (command.Is(commands::kReadOnly) && !command.Is(commands::kAllStripes));
}

// Returns true if the write is looked at first, because it may change nothing (commands::Idle).
inline bool MayBeNoOp(const commands::Command& command, commands::Args args) {
  const commands::NoOp& no_op = command.spec->no_op;
  return no_op.answer != nullptr && (no_op.possible == nullptr || no_op.possible(args));
}

// Returns what the call will most likely look up in the hash, set or sorted set at its first key: a hint for
// keyspace::Prefetch. Empty: nothing.
inline std::string_view ElementHint(const commands::Command& command, commands::Args args) {
  if (args.size() < 3 || !command.Is(commands::kFast)) return {};
  if (command.spec->group == commands::Group::kHash) return args[2];
  const bool last = command.spec->group == commands::Group::kSet ||
                    command.spec->group == commands::Group::kSortedSet;
  return last ? args.back() : std::string_view();
}

// Returns true for commands on the keyspace. The circuit breaker refuses only these.
inline bool IsOnKeyspace(const commands::Command& command) {
  return command.Is(commands::kWrite | commands::kReadOnly) ||
         command.Is(commands::Special::kExec) || command.Is(commands::Special::kWatch);
}

}  // namespace kiwi::request
