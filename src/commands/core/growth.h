// Helpers for specs that tell how much memory a write may add (CommandSpec::growth).
#pragma once

#include <cstdint>

#include "commands/core/command.h"

namespace kiwi::commands {

// What so many bytes take at most: the allocator rounds up by as much as a quarter.
constexpr uint64_t Allocated(uint64_t bytes) { return bytes + bytes / 4; }

// Returns the growth of a write after which the string at args[1] has at least `end` bytes.
uint64_t GrowthOfStringTo(uint64_t end, Args args, const keyspace::Db* db);

}  // namespace kiwi::commands
