#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>

namespace kiwi::scheduler {

// Critical is for internal work: Raft, and applying commits. Clients and operators choose among
// High, Normal and Low. Heavy is for the Normal requests of a user that has stepped back
// (share_rule.h); it has no options of its own.
enum class Priority : uint8_t { kCritical, kHigh, kNormal, kHeavy, kLow };
inline constexpr size_t kPriorityCount = 5;
inline constexpr std::array kClientPriorities = {Priority::kHigh, Priority::kNormal,
                                                 Priority::kHeavy, Priority::kLow};

constexpr std::string_view PriorityName(Priority p) {
  constexpr std::array<std::string_view, kPriorityCount> kNames = {"critical", "high", "normal",
                                                                   "heavy", "low"};
  return kNames[static_cast<size_t>(p)];
}

// Converts to and from the numbers in files and messages (base/fields.h), where Low is 3.
constexpr Priority Renumbered(Priority p) {
  return p == Priority::kLow ? Priority::kHeavy : p == Priority::kHeavy ? Priority::kLow : p;
}

}  // namespace kiwi::scheduler
