// Finds the hash slots of commands, and sends each command to the server that has its slot.
#pragma once

#include <cstdint>
#include <vector>

#include "base/function_ref.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

inline constexpr int kWithoutSlot = -1;  // The command has no keys, or Kiwi does not know it.
inline constexpr int kSeveralSlots = -2;

// Returns the slot of the command's keys, or one of the two constants above.
int SlotOf(const Command& command);

// Splits a replicated DEL, UNLINK, MSET or MSETNX into a command for each slot. Others stay as they are.
std::vector<Command> SplitBySlot(Command command);

// Asks the server that `server_of` returns for the SlotOf each command. The replies keep their order.
Result<Replies> AskBySlot(uint64_t db, const std::vector<Command>& commands,
                          FunctionRef<Queryable*(int slot)> server_of);

}  // namespace kiwi::ctl
