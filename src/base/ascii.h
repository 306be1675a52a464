#pragma once

#include <algorithm>
#include <string_view>

namespace kiwi {

constexpr bool IsSpace(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

// Case-insensitive comparison. `lower` must consist of lower-case letters only.
constexpr bool EqualsLower(std::string_view text, std::string_view lower) {
  return std::equal(text.begin(), text.end(), lower.begin(), lower.end(),
                    [](char a, char b) { return static_cast<char>(a | 0x20) == b; });
}

}  // namespace kiwi
