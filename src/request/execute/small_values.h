// Finds calls that are short although their command may take long: all that they work on is small.
#pragma once

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::request {

// Returns true if the arguments of the call, the values at its keys, and what it adds to them are so small together that
// a net loop may run it. Returns false as well if one of the stripes is locked. Any thread that holds no stripe.
bool NamesSmallValues(keyspace::Keyspace& keyspace, const commands::Command& command,
                      commands::Args args, int db, const keyspace::AccessContext& access);

}  // namespace kiwi::request
