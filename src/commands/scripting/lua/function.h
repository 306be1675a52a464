// Parses the header line (#!lua ...) and the flags of scripts and function libraries.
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

// A function registered by a library.
struct Function {
  std::string name;
  std::optional<std::string> description;
  uint32_t flags = 0;
};

// Parses a script's header line (#!lua flags=...). Returns an error message, or an empty string on
// success.
std::string ParseScriptHead(std::string_view text, uint32_t* flags);
// Parses a library's header line (#!lua name=...). Returns an error message, or an empty string on
// success.
std::string ParseLibraryHead(std::string_view text, std::string* name);
// Returns true for a valid library or function name: one or more letters, digits or underscores.
bool IsName(std::string_view name);

}  // namespace kiwi::lua
