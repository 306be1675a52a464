// The parts of FUNCTION that a sharded cluster needs.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "commands/core/command.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {

// Internal write `_function subcommand [arg ...]`. Carries a FUNCTION write in a sharded cluster,
// where libraries are part of the state that all shards share (commands/shared_state.h).
inline constexpr std::string_view kFunctionCommand = "_function";
void ChangeFunctions(Context& ctx);

// Returns true for FUNCTION LOAD, DELETE, FLUSH and RESTORE. In a sharded cluster, these handlers
// do not run in the applier: they run on the client's node, with a session, on a thread that may
// block.
inline bool ChangesFunctions(const Command& command) {
  return command.spec->group == Group::kScripting && command.parent != nullptr &&
         command.Is(kWrite) && !command.Is(kLogged);
}

// Compiles a function library from each of `texts`, reusing any that `present` already has. Only
// the applier may call this.
Result<std::vector<keyspace::LibraryRef>> CompileLibraries(const keyspace::ScriptStore& present,
                                                           const std::vector<std::string>& texts,
                                                           uint64_t feature_level);

}  // namespace kiwi::commands
