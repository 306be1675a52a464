// Predicates that classify a command: whether it counts as a write, which keys and stripes it
// touches, and whether the circuit breaker applies to it.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::engine {

// Returns true if Redis flags the command as a write. Returns false for scripts and SCRIPT LOAD:
// although they go through the log too, a node that refuses writes still runs them.
inline bool IsDataWrite(const commands::Command& command) {
  return command.Is(commands::kWrite) && !command.Is(commands::kLogged);
}

// Returns true for commands that walk over the keys of a database, such as SCAN and KEYS.
inline bool ScansKeyspace(const commands::Command& command) {
  return command.Is(commands::kAllStripes) && !command.Is(commands::kFast | commands::kScript);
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

// Returns the part of the call's `stripes` that the applier locks before the call begins. That is
// all of them, except for a script, which starts with its declared keys (keyspace/growing_lock.h).
keyspace::StripeSet FirstStripes(const commands::Command& command, commands::Args args,
                                 keyspace::StripeSet stripes);

// Returns true for commands on the keyspace. The workers' circuit refuses only these.
inline bool IsOnKeyspace(const commands::Command& command) {
  return command.Is(commands::kWrite | commands::kReadOnly) ||
         command.Is(commands::Special::kExec) || command.Is(commands::Special::kWatch);
}

// Returns true if the command's large non-key arguments may be uploaded in pieces.
bool TakesUploads(const commands::Command& command);

}  // namespace kiwi::engine
