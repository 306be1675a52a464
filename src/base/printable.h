// Makes text from clients safe for logs, metric labels and spans.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kiwi {

// Returns one line of valid UTF-8. Control characters other than tab, and bytes that are no part of a
// character, become \xNN. Once the result has `bytes_max` bytes, "..." replaces the rest.
std::string Printable(std::string_view text, size_t bytes_max);

}  // namespace kiwi
