// The keys among a command's arguments, with what the command does to each. For ACL and COMMAND
// GETKEYSANDFLAGS.
#pragma once

#include <cstdint>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

struct KeyUse {
  int position = 0;
  uint16_t flags = 0;  // of KeyFlag
};

// Appends the keys in the order of CommandTable::KeyPositions. False: the arguments make no sense.
bool FindKeyUses(const Command& command, Args args, std::vector<KeyUse>* uses);

// The option of SORT ("BY", "GET") that reads keys which no argument names. Empty: there is none.
std::string_view OptionThatReadsAnyKey(const Command& command, Args args);

}  // namespace kiwi::commands
