// Keeps new commands out of the log while members with older builds still have to apply it. A
// command that is new, or whose result changes, gets the next level in its spec, and
// SupportedFeatureLevel rises with it. The cluster's level (raft::Membership::FeatureLevel) rises
// once all members run such a build.
#pragma once

#include <cstdint>

namespace kiwi::commands {

// Returns the highest feature level that this build supports. Defined in a source file of its own,
// so that the test of rolling upgrades can link a replacement (tests/integration/next_build.cc).
uint64_t SupportedFeatureLevel();

}  // namespace kiwi::commands
