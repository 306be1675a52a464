// XREAD and XREADGROUP for the request path, which lets them wait.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

// The time that BLOCK allows; 0: without an end. None: the command never waits, because there is no BLOCK
// or the arguments are malformed.
std::optional<int64_t> StreamBlockMs(Args args);

// Replaces the ids of XREAD that mean a moment, "$" and "+", by what they mean now, so that the command can
// run again later. Other arguments stay as they are. The stripes of the keys are held.
std::vector<std::string> WithConcreteStreamIds(Args args, const keyspace::Db& db);

}  // namespace kiwi::commands
