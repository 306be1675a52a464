// Hash tables of members, for operations on several sets.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <unordered_map>
#include <unordered_set>

#include "base/hash.h"
#include "commands/core/budget.h"

namespace kiwi::commands {

using MemberSet = std::unordered_set<std::string, StringHash, std::equal_to<>>;
using MemberScores = std::unordered_map<std::string, double, StringHash, std::equal_to<>>;

// The memory that a short member takes at most in a large set or sorted set.
inline constexpr uint64_t kMemberBytesMax = 96;

// Returns the cost of looking a member up in so many sets.
inline Cost CostOfLookups(std::string_view member, size_t sets) {
  return {.work = static_cast<int64_t>(sets) * (kElementWork / 4 + CopyWork(member.size()))};
}

// Whether to put the members of all sets but the first into one table, instead of looking each member
// of the first up in each of them.
inline bool TableIsFaster(size_t first_size, size_t others_size, size_t others) {
  return others_size < first_size * others;
}

}  // namespace kiwi::commands
