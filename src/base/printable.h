#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kiwi {

// Makes text from a client safe for logs, metric labels and spans. Returns one line of valid UTF-8,
// in which invalid bytes and control characters other than tab become \xNN. After `bytes_max`
// bytes, "..." replaces the rest.
std::string Printable(std::string_view text, size_t bytes_max);

}  // namespace kiwi
