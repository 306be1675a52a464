#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi::rdb {

// Appends a length, or any other unsigned number, in 1 to 9 bytes.
void PutLength(std::string* out, uint64_t n);
// Appends a string without compression. The digits of a 32-bit integer become that integer.
void PutString(std::string* out, std::string_view bytes);

}  // namespace kiwi::rdb
