// Parses the filters of CLIENT LIST and CLIENT KILL.
#pragma once

#include <cstdint>
#include <functional>
#include <limits>
#include <string_view>

#include "base/status.h"
#include "commands/core/client_info.h"
#include "commands/core/command.h"

namespace kiwi::connection {

// The defaults suit a command that the node of its client has already accepted.
struct FilterContext {
  bool kills = false;      // The command is CLIENT KILL.
  uint64_t caller_id = 0;  // The client that SKIPME refers to.
  int databases = std::numeric_limits<int>::max();
  std::function<bool(std::string_view user)> user_exists = [](std::string_view) { return true; };
};

// Returns the filter of the command `args`, which points into these arguments. The message of an
// error is the text of the error reply.
Result<commands::ClientFilter> ParseClientFilter(commands::Args args, const FilterContext& context);

}  // namespace kiwi::connection
