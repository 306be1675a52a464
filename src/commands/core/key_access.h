// Finds the keys of a call and the kind of access to each key, for ACL and COMMAND GETKEYSANDFLAGS.
#pragma once

#include <cstdint>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

struct KeyUse {
  int position = 0;
  uint16_t flags = 0;  // KeyFlag bits.
};

// Appends the keys in the order of CommandTable::KeyPositions. Returns false if the arguments are
// malformed.
bool FindKeyUses(const Command& command, Args args, std::vector<KeyUse>* uses);

// If the call has an option that reads keys not named in its arguments, such as SORT's "BY",
// returns the option's name. Otherwise returns an empty string.
inline std::string_view OptionThatReadsAnyKey(const Command& command, Args args) {
  const auto find = command.spec->unnamed_keys_option;
  return find == nullptr ? std::string_view() : find(args);
}

}  // namespace kiwi::commands
