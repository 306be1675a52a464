// Predicates that classify a command for the request path: whether a net loop may run it inline,
// whether it counts as a write, and whether the circuit breaker applies to it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/blocking.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::request {

// Returns true if Redis flags the command as a write. Returns false for scripts and SCRIPT LOAD:
// although they go through the log too, a node that refuses writes still runs them.
inline bool IsDataWrite(const commands::Command& command) {
  return command.Is(commands::kWrite) && !command.Is(commands::kLogged);
}

// Returns true if a net loop may run the command with these arguments.
inline bool IsFast(const commands::Command& command, commands::Args args) {
  const commands::CommandSpec& spec = *command.spec;
  return command.Is(commands::kFast | commands::kCheap) && args.size() <= spec.fast_args_max &&
         (spec.is_short == nullptr ||
          (commands::CommandTable::ArityOk(command, args.size()) && spec.is_short(args)));
}

// Returns true for commands that walk over the keys of a database, such as SCAN and KEYS.
inline bool ScansKeyspace(const commands::Command& command) {
  return command.Is(commands::kAllStripes) && !command.Is(commands::kFast | commands::kScript);
}

// Returns true if a net loop may start processing the call even if the call is not fast. The loop
// does only the cheap part: it logs a write, checks whether the client must block, or runs the call
// if its values are small (NamesSmallValues). Anything else moves to a worker. Starting on the loop
// makes nearly all writes and blocking commands of different clients take effect in order of
// arrival. Scripts, MIGRATE and detached calls are excluded because they do more work up front.
inline bool IsBegunByLoop(const commands::Command& command, commands::Args args) {
  if (args.size() > kFewArguments || !commands::CommandTable::ArityOk(command, args.size()))
    return false;
  if (command.Is(commands::kBlocking) && command.spec->blocking->timeout_ms(args)) return true;
  if (command.Is(commands::kScript) || command.Is(commands::Special::kMigrate) ||
      command.spec->detached)
    return false;
  return command.Is(commands::kWrite) ||
         (command.Is(commands::kReadOnly) && !command.Is(commands::kAllStripes));
}

// Returns true if the write could turn out to be a no-op. Such a write is checked against the
// current data before it is logged (commands::NoOp).
inline bool MayBeNoOp(const commands::Command& command, commands::Args args) {
  const commands::NoOp& no_op = command.spec->no_op;
  return no_op.answer != nullptr && (no_op.possible == nullptr || no_op.possible(args));
}

// Returns the hash field or (sorted) set member that the call will most likely look up in its first
// key, as a hint for keyspace::Prefetch. Returns an empty string if there is none.
inline std::string_view ElementHint(const commands::Command& command, commands::Args args) {
  if (args.size() < 3 || !command.Is(commands::kFast)) return {};
  if (command.spec->group == commands::Group::kHash) return args[2];
  const bool last = command.spec->group == commands::Group::kSet ||
                    command.spec->group == commands::Group::kSortedSet;
  return last ? args.back() : std::string_view();
}

// Returns true if `key`, which is null or the key in args[1], is all that the call touches.
inline bool IsOnlyKey(const commands::Command& command, const keyspace::HashedKey* key) {
  return key != nullptr && command.spec->keys.last == 1 && command.spec->find_keys == nullptr &&
         !command.Is(commands::kAllStripes);
}

// Hashes the key in args[1]. Returns nullopt if that is no key, or would take long to hash.
inline std::optional<keyspace::HashedKey> HashFirstKey(const commands::Command& command,
                                                       commands::Args args, uint64_t hash_seed) {
  if (command.spec->keys.first != 1 || args.size() < 2 || args[1].size() > kSmallValueBytes)
    return std::nullopt;
  return keyspace::HashedKey::Of(args[1], hash_seed);
}

// Appends the hash slots of the call's keys. Returns false, and appends nothing, if the call may
// touch other keys too, is malformed, or has very many arguments.
bool AppendKeySlots(const commands::Command& command, commands::Args args,
                    std::vector<uint16_t>* slots);

// Returns CommandTable::Stripes(command, args). `key` is null, or the key in args[1].
inline keyspace::StripeSet StripesOfCall(const commands::Command& command, commands::Args args,
                                         const keyspace::HashedKey* key) {
  return IsOnlyKey(command, key) ? keyspace::StripeSet::OfSlot(key->slot)
                                 : commands::CommandTable::Stripes(command, args);
}

// Like StripesOfCall, but counts a call without keys as one on all stripes.
inline keyspace::StripeSet StripesOrAll(const commands::Command& command, commands::Args args,
                                        const keyspace::HashedKey* key) {
  const keyspace::StripeSet stripes = StripesOfCall(command, args, key);
  return stripes.empty() ? keyspace::StripeSet::All() : stripes;
}

// Returns true for commands on the keyspace. The workers' circuit refuses only these.
inline bool IsOnKeyspace(const commands::Command& command) {
  return command.Is(commands::kWrite | commands::kReadOnly) ||
         command.Is(commands::Special::kExec) || command.Is(commands::Special::kWatch);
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

// Returns true if the command's large non-key arguments may be uploaded in pieces.
bool TakesUploads(const commands::Command& command);

}  // namespace kiwi::request
