// The feature levels (commands/core/feature_level.h) at which the result of a write, or the way in
// which its data is stored, has changed. Code that depends on one compares it with
// AccessContext::feature_level, so that an entry has the same result in every later build.
#pragma once

#include <cstdint>

namespace kiwi::keyspace {

// Version 0.12 has raft::kBaseFeatureLevel. Each later release names one level for all its changes.
inline constexpr uint64_t kLevelOfVersion13 = 4;
inline constexpr uint64_t kLevelOfVersion14 = 5;

inline constexpr uint64_t kNewestFeatureLevel = kLevelOfVersion14;

}  // namespace kiwi::keyspace
