// Decides how much of a call a net loop may do itself. A loop serves many connections, so it takes
// only work that is known to be short. The answer chooses a thread, and never changes a result.
#pragma once

#include <cstddef>
#include <cstdint>

#include "base/thresholds.h"
#include "commands/core/blocking.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::engine {

enum class LoopRole : uint8_t {
  kRuns,  // The call is short whatever its keys hold.
  // The loop does the cheap part: it logs a write, checks whether the client must block, or runs
  // the call if NamesSmallValues. A worker does the rest. Beginning on the loop makes nearly all
  // writes and blocking commands of different clients take effect in order of arrival.
  kBegins,
  kNone,  // A worker does everything, as for a script that is not fast, MIGRATE or a detached call.
};

// Returns true if LoopRoleOf would return kRuns.
inline bool IsFast(const commands::Command& command, commands::Args args) {
  const commands::CommandSpec& spec = *command.spec;
  return command.Is(commands::kFast | commands::kCheap) && args.size() <= spec.fast_args_max &&
         (spec.is_short == nullptr ||
          (commands::CommandTable::ArityOk(command, args.size()) && spec.is_short(args)));
}

// Judges a call by its row and its arguments, which may be malformed.
inline LoopRole LoopRoleOf(const commands::Command& command, commands::Args args) {
  if (IsFast(command, args)) return LoopRole::kRuns;
  const commands::CommandSpec& spec = *command.spec;
  if (args.size() > kFewArguments || !commands::CommandTable::ArityOk(command, args.size()))
    return LoopRole::kNone;
  if (command.Is(commands::kBlocking) && spec.blocking->timeout_ms(args)) return LoopRole::kBegins;
  if (command.Is(commands::kScript) || command.Is(commands::Special::kMigrate) || spec.detached)
    return LoopRole::kNone;
  const bool begins = command.Is(commands::kWrite) ||
                      (command.Is(commands::kReadOnly) && !command.Is(commands::kAllStripes));
  return begins ? LoopRole::kBegins : LoopRole::kNone;
}

// Returns true if the call's arguments and the values that it has to read total at most
// `bytes_max`, and it adds little memory. With the default, such a call may run on a net loop.
// Returns false if a key's stripe is locked. The calling thread must not hold any stripe lock.
bool NamesSmallValues(keyspace::Keyspace& keyspace, const commands::Command& command,
                      commands::Args args, int db, const keyspace::AccessContext& access,
                      size_t bytes_max = kSmallValueBytes);

// Returns true if the write may create a large value. Ignores scripts, which may take long in the
// applier anyway. The calling thread must not hold any stripe lock.
bool MayEnlarge(keyspace::Keyspace& keyspace, const commands::Command& command, commands::Args args,
                int db, const keyspace::AccessContext& access);

// Returns true if the call does little work on the current values, and leaves no large value for
// the calls after it. A net loop may run a transaction of such calls, even if some are not fast.
// The calling thread must not hold any stripe lock.
bool IsShortStep(keyspace::Keyspace& keyspace, const commands::Command& command,
                 commands::Args args, int db, const keyspace::AccessContext& access);

}  // namespace kiwi::engine
