// The kinds of state that clients create in a cluster. A tool that copies only some of them names
// those, and reports the rest with StateKindsExcept, so a new kind is never left behind in silence.
// tests/integration/tools/state_kinds_test.py takes each kind through each tool.
//
// The script cache is no such state: as in Redis, clients load a script again after NOSCRIPT.
#pragma once

#include <algorithm>
#include <cstdint>
#include <initializer_list>
#include <string>
#include <string_view>
#include <utility>

namespace kiwi::keyspace {

enum class StateKind : uint8_t {
  kKeys,
  kFunctions,
  kUsers,
  kOptions,
  kIndexes,
  kAliases,
  kEventRules
};

inline constexpr std::pair<StateKind, std::string_view> kStateKinds[] = {
    {StateKind::kKeys, "keys"},
    {StateKind::kFunctions, "functions"},
    {StateKind::kUsers, "users"},
    {StateKind::kOptions, "settings"},
    {StateKind::kIndexes, "search indexes"},
    {StateKind::kAliases, "index aliases"},
    {StateKind::kEventRules, "event rules"},
};

// Returns the names of all other kinds, separated by commas.
inline std::string StateKindsExcept(std::initializer_list<StateKind> carried) {
  std::string names;
  for (const auto& [kind, name] : kStateKinds) {
    if (std::ranges::count(carried, kind) == 0)
      names.append(names.empty() ? "" : ", ").append(name);
  }
  return names;
}

}  // namespace kiwi::keyspace
