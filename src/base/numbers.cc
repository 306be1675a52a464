#include "base/numbers.h"

#include <algorithm>
#include <cerrno>
#include <cmath>
#include <cstdlib>
#include <cstring>
#include <limits>
#include <string_view>

#include "base/text.h"

namespace kiwi {
namespace {

constexpr size_t kMaxNumberText = 5 * 1024;  // Redis has the same limit.

template <typename Int>
bool ParseCanonicalInt(std::string_view text, Int* value) {
  // from_chars would accept leading zeros and "-0".
  if (text.starts_with("-0") || (text.starts_with('0') && text.size() > 1)) return false;
  Int parsed = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), parsed);
  if (error != std::errc() || end != text.data() + text.size()) return false;
  *value = parsed;
  return true;
}

struct Unit {
  std::string_view name;
  uint64_t bytes;
};
constexpr Unit kUnits[] = {
    {"", 1},
    {"b", 1},
    {"k", 1000},
    {"kb", 1ULL << 10},
    {"m", 1000000},
    {"mb", 1ULL << 20},
    {"g", 1000000000},
    {"gb", 1ULL << 30},
    {"ki", 1ULL << 10},
    {"kib", 1ULL << 10},
    {"mi", 1ULL << 20},
    {"mib", 1ULL << 20},
    {"gi", 1ULL << 30},
    {"gib", 1ULL << 30},
    {"ti", 1ULL << 40},
    {"tib", 1ULL << 40},
};

// Writes a positive, finite number with the fewest digits, and chooses the notation as Valkey does.
char* FormatShortest(char* out, double value) {
  char text[kMaxDoubleChars];
  const char* const end =
      std::to_chars(text, text + sizeof(text), value, std::chars_format::scientific).ptr;
  const std::string_view all(text, static_cast<size_t>(end - text));
  const std::string_view mantissa = all.substr(0, all.find('e'));  // "d" or "d.ddd"
  int exponent = 0;
  std::from_chars(text + mantissa.size() + 2, end, exponent);
  if (text[mantissa.size() + 1] == '-') exponent = -exponent;
  const int decimals = std::max(static_cast<int>(mantissa.size()) - 2, 0) - exponent;

  if (decimals <= 0 && decimals > -8) {
    out = std::ranges::remove_copy(mantissa, out, '.').out;
    return std::fill_n(out, -decimals, '0');
  }
  if (decimals > 0 && (decimals < 7 || std::abs(exponent) < 4)) {
    return std::to_chars(out, out + kMaxDoubleChars - 1, value, std::chars_format::fixed).ptr;
  }
  out = std::ranges::copy(mantissa, out).out;
  *out++ = 'e';
  *out++ = exponent < 0 ? '-' : '+';
  return std::to_chars(out, out + 3, std::abs(exponent)).ptr;
}

}  // namespace

bool ParseUint64(std::string_view text, uint64_t* value) { return ParseCanonicalInt(text, value); }

bool ParseInt64(std::string_view text, int64_t* value) { return ParseCanonicalInt(text, value); }

bool ParseLenientUint64(std::string_view text, uint64_t* value) {
  if (ParseUint64(text, value)) return true;
  int64_t negative = 0;
  if (ParseInt64(text, &negative)) return false;
  const std::string number(text);
  char* end = nullptr;
  errno = 0;
  const uint64_t parsed = std::strtoull(number.c_str(), &end, 10);
  if (errno != 0 || end == number.c_str() || *end != '\0') return false;
  *value = parsed;
  return true;
}

bool ParseDouble(std::string_view text, double* value) {
  // Try from_chars first, which parses the common forms without copying. Other forms go to strtod,
  // which needs a NUL-terminated copy.
  double parsed = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), parsed);
  if (error == std::errc() && end == text.data() + text.size() && !std::isnan(parsed)) {
    *value = parsed;
    return true;
  }
  if (text.empty() || text.size() >= kMaxNumberText || IsSpace(text[0])) return false;
  if (text.find_first_of("xX") != std::string_view::npos) return false;  // hexadecimal
  char buffer[kMaxNumberText];
  std::memcpy(buffer, text.data(), text.size());
  buffer[text.size()] = '\0';
  char* parsed_end = nullptr;
  errno = 0;
  parsed = std::strtod(buffer, &parsed_end);
  if (parsed_end != buffer + text.size() || std::isnan(parsed)) return false;
  if (errno == ERANGE && (std::isinf(parsed) || parsed == 0)) return false;
  *value = parsed;
  return true;
}

bool ParseMemorySize(std::string_view text, uint64_t* bytes) {
  size_t digits = 0;
  while (digits < text.size() && text[digits] >= '0' && text[digits] <= '9') ++digits;
  uint64_t number = 0;
  const auto parsed = std::from_chars(text.data(), text.data() + digits, number);
  if (digits == 0 || parsed.ec != std::errc()) return false;
  for (const Unit& unit : kUnits) {
    if (!EqualsLower(text.substr(digits), unit.name)) continue;
    if (number > std::numeric_limits<uint64_t>::max() / unit.bytes) return false;
    *bytes = number * unit.bytes;
    return true;
  }
  return false;
}

char* FormatDouble(char* out, double value) {
  constexpr double kExactIntegerMax = 0x1p62;
  if (std::isnan(value)) return std::copy_n("nan", 3, out);
  if (std::signbit(value)) *out++ = '-';
  value = std::abs(value);
  if (std::isinf(value)) return std::copy_n("inf", 3, out);
  if (value <= kExactIntegerMax && value == std::floor(value)) {
    return FormatInt64(out, static_cast<int64_t>(value));
  }
  return FormatShortest(out, value);
}

}  // namespace kiwi
