// The flags and the header line (#!lua …) of scripts and function libraries.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace kiwi::lua {

enum ScriptFlag : uint32_t {
  kNoWrites = 1u << 0,
  kAllowOom = 1u << 1,
  kAllowStale = 1u << 2,
  kNoCluster = 1u << 3,
  kAllowCrossSlotKeys = 1u << 4,
  // The script has no #! line that declares flags, so each of its commands is checked individually.
  kUndeclared = 1u << 5,
};

// Returns nullopt for an unknown flag.
std::optional<uint32_t> ParseFlag(std::string_view name);
// The names of the flags that are set, in Redis's order.
std::vector<std::string_view> FlagNames(uint32_t flags);

// A function of a library.
struct Function {
  std::string name;
  std::optional<std::string> description;
  uint32_t flags = 0;
};

// Reads the first line of a script (#!lua flags=…). Returns the error, or an empty string.
std::string ParseScriptHead(std::string_view text, uint32_t* flags);
// Reads the first line of a library (#!lua name=…). Returns the error, or an empty string.
std::string ParseLibraryHead(std::string_view text, std::string* name);
// Returns true for a valid name of a library or function: one or more letters, digits and
// underscores.
bool IsName(std::string_view name);

}  // namespace kiwi::lua
