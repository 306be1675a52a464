// Feature levels keep a new command out of the log until every member can apply it. When you add a
// command, add a level to keyspace/feature_level.h and name it in the command's spec. The cluster's
// level (raft::Membership::FeatureLevel) rises once all members run a build that supports it.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi::commands {

// Returns the highest feature level that this build supports. Defined in a source file of its own,
// so that the rolling upgrade test can link a replacement (tests/integration/next_build.cc).
uint64_t SupportedFeatureLevel();

// Returns the error reply for the command or setting `name` in a cluster whose level is too low.
inline std::string FeatureLevelError(std::string_view name, uint64_t needed, uint64_t level) {
  return "ERR '" + std::string(name) + "' needs feature level " + std::to_string(needed) +
         ", and the cluster is at " + std::to_string(level) +
         " until all of its nodes run a version that supports it";
}

}  // namespace kiwi::commands
