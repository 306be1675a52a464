// Parses and formats numbers by Redis's rules, which are partly stricter and partly looser than the
// C library's. On invalid input, parsers return false and leave *value unchanged.
#pragma once

#include <charconv>
#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi {

// The buffer size for any int64_t in decimal, including its sign.
inline constexpr size_t kMaxInt64Chars = 20;
// The buffer size for any output of FormatDouble.
inline constexpr size_t kMaxDoubleChars = 40;

// Accepts only the canonical form: an optional minus and digits. Rejects a plus, spaces, leading
// zeros, "-0" and overflow.
bool ParseInt64(std::string_view text, int64_t* value);
// Like ParseInt64, but unsigned and over the full 64 bits.
bool ParseUint64(std::string_view text, uint64_t* value);
// Accepts what strtoull accepts (leading spaces, zeros and a sign), except a plain negative number.
bool ParseLenientUint64(std::string_view text, uint64_t* value);

// Parses the whole text as strtod does, including "inf" and "+1". Rejects empty text, hexadecimal,
// a leading space, NaN, overflow, and underflow to zero.
bool ParseDouble(std::string_view text, double* value);

// Accepts digits with an optional, case-insensitive unit: b, k, kb, m, mb, g or gb. k is 1000, kb
// is 1024, and so on. ki, mi, gi and ti, also with a final b, are powers of 1024.
bool ParseMemorySize(std::string_view text, uint64_t* bytes);

// Writes the decimal digits at `out`, without a terminator, and returns their end.
inline char* FormatInt64(char* out, int64_t value) {
  return std::to_chars(out, out + kMaxInt64Chars, value).ptr;
}
// Writes the shortest text that parses back to `value`, or "inf", "-inf" or "nan". Integers up to
// 2^62 are written in full, without an exponent.
char* FormatDouble(char* out, double value);

}  // namespace kiwi
