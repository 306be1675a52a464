// The feature levels (commands/core/feature_level.h) at which the result of a write, or the way in
// which its data is stored, has changed. Code that depends on one compares it with
// AccessContext::feature_level, so that an entry has the same result in every later build.
#pragma once

#include <cstdint>

namespace kiwi::keyspace {

// Costs that version 0.9 overlooked are charged (docs/decisions/091-checked-bounds.md).
inline constexpr uint64_t kCheckedBoundsLevel = 2;
// A consumer group has read no more entries than were added, and its lag is at most the length of
// the stream. XREAD's "+" skips deleted entries (docs/decisions/096-one-primary.md).
inline constexpr uint64_t kStreamFixesLevel = 2;
// The member that converts a sorted set to a tree keeps the score -0.
inline constexpr uint64_t kNegativeZeroLevel = 2;
// The command IMPORT exists (docs/decisions/098-import-mode.md).
inline constexpr uint64_t kImportModeLevel = 2;
// JSON documents can be stored (docs/decisions/099-json.md).
inline constexpr uint64_t kJsonLevel = 2;
// Search indexes can be defined.
inline constexpr uint64_t kSearchLevel = 2;
inline constexpr uint64_t kNewestFeatureLevel = kSearchLevel;

}  // namespace kiwi::keyspace
