// Which commands this build may put into a log that older builds read as well. A command that is new, or
// whose result changes, gets the next level in its spec, and SupportedFeatureLevel rises with it. The
// cluster's level (raft::Membership::FeatureLevel) follows once all members run such a build.
#pragma once

#include <cstdint>

namespace kiwi::commands {

// In a file of its own, because the test of rolling upgrades links another one in its place
// (tests/integration/next_build.cc).
uint64_t SupportedFeatureLevel();

}  // namespace kiwi::commands
