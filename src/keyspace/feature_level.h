// The feature levels (commands/core/feature_level.h) at which the result of a write, or the way in
// which its data is stored, has changed. Code that depends on one compares it with
// AccessContext::feature_level, so that an entry has the same result in every later build.
#pragma once

#include <cstdint>

namespace kiwi::keyspace {

// Equal to raft::kBaseFeatureLevel until a release changes a result. That release names its level
// here.
inline constexpr uint64_t kNewestFeatureLevel = 2;

}  // namespace kiwi::keyspace
