#include "commands/scripting/lua/function.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/split_args.h"
#include "base/text.h"

namespace kiwi::lua {
namespace {

struct NamedFlag {
  std::string_view name;
  uint32_t flag;
};
constexpr std::array<NamedFlag, 5> kFlags = {{{"no-writes", kNoWrites},
                                              {"allow-oom", kAllowOom},
                                              {"allow-stale", kAllowStale},
                                              {"no-cluster", kNoCluster},
                                              {"allow-cross-slot-keys", kAllowCrossSlotKeys}}};

std::string ParseFlagList(std::string_view list, uint32_t* flags) {
  while (!list.empty()) {
    const size_t comma = list.find(',');
    const std::string_view name = list.substr(0, comma);
    const std::optional<uint32_t> flag = ParseFlag(name);
    if (!flag) return "ERR Unexpected flag in script shebang: " + std::string(name);
    *flags |= *flag;
    if (comma == std::string_view::npos) break;
    list.remove_prefix(comma + 1);
  }
  return {};
}

}  // namespace

std::optional<uint32_t> ParseFlag(std::string_view name) {
  for (const NamedFlag& known : kFlags) {
    if (known.name == name) return known.flag;
  }
  return std::nullopt;
}

std::vector<std::string_view> FlagNames(uint32_t flags) {
  std::vector<std::string_view> names;
  for (const NamedFlag& known : kFlags) {
    if ((flags & known.flag) != 0) names.push_back(known.name);
  }
  return names;
}

std::string ParseScriptHead(std::string_view text, uint32_t* flags) {
  *flags = kUndeclared;
  if (!text.starts_with("#!")) return {};
  const size_t end = text.find('\n');
  if (end == std::string_view::npos) return "ERR Invalid script shebang";
  std::vector<std::string> words;
  if (!SplitArgs(text.substr(0, end), &words) || words.empty() || words[0].size() < 2) {
    return "ERR Invalid engine in script shebang";
  }
  *flags = 0;
  for (size_t i = 1; i < words.size(); ++i) {
    constexpr std::string_view kOption = "flags=";
    if (!words[i].starts_with(kOption)) return "ERR Unknown lua shebang option: " + words[i];
    std::string error = ParseFlagList(std::string_view(words[i]).substr(kOption.size()), flags);
    if (!error.empty()) return error;
  }
  const std::string engine = words[0].substr(2);
  return AsciiLower(engine) == "lua" ? "" : "ERR Could not find scripting engine '" + engine + "'";
}

std::string ParseLibraryHead(std::string_view text, std::string* name) {
  if (!text.starts_with("#!")) return "ERR Missing library metadata";
  const size_t end = text.find('\n');
  if (end == std::string_view::npos) return "ERR Invalid library metadata";
  std::vector<std::string> words;
  if (!SplitArgs(text.substr(2, end - 2), &words)) return "ERR Invalid library metadata";
  // The engine name must directly follow "#!", so "#! name=x" names no engine.
  std::string engine = words.empty() || text[2] == ' ' ? "" : words[0];
  bool named = false;
  for (size_t i = engine.empty() ? 0 : 1; i < words.size(); ++i) {
    constexpr std::string_view kOption = "name=";
    if (!words[i].starts_with(kOption)) return "ERR Invalid metadata value given: " + words[i];
    if (std::exchange(named, true)) {
      return "ERR Invalid metadata value, name argument was given multiple times";
    }
    *name = words[i].substr(kOption.size());
  }
  if (!named) return "ERR Library name was not given";
  if (!IsName(*name)) {
    return "ERR Library names can only contain letters, numbers, or underscores(_) and must be at "
           "least one character long";
  }
  return AsciiLower(engine) == "lua" ? "" : "ERR Engine '" + engine + "' not found";
}

bool IsName(std::string_view name) {
  return !name.empty() && std::all_of(name.begin(), name.end(), [](char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_';
  });
}

}  // namespace kiwi::lua
