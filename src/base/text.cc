#include "base/text.h"

#include <spdlog/fmt/fmt.h>

#include <bit>
#include <cstdint>

namespace kiwi {
namespace {

// Returns the length of the printable UTF-8 character at the start of `text`, or 0 if there is
// none.
size_t PrintableLength(std::string_view text) {
  const auto lead = static_cast<uint8_t>(text.front());
  if (lead < 0x80) return (lead >= ' ' && lead != 0x7f) || lead == '\t' ? 1 : 0;
  const auto length = static_cast<size_t>(std::countl_one(lead));
  if (length < 2 || length > 4 || length > text.size()) return 0;
  uint32_t point = lead & (0x7fU >> length);
  for (const char c : text.substr(1, length - 1)) {
    if ((c & 0xc0) != 0x80) return 0;
    point = point << 6 | (c & 0x3f);
  }
  // The lowest accepted code point for each length. Lower ones are control characters or overlong
  // encodings.
  constexpr uint32_t kPointMin[] = {0, 0, 0xa0, 0x800, 0x10000};
  const bool surrogate = point >= 0xd800 && point < 0xe000;
  return point >= kPointMin[length] && point <= 0x10ffff && !surrogate ? length : 0;
}

}  // namespace

std::string Printable(std::string_view text, size_t bytes_max) {
  std::string out;
  while (!text.empty()) {
    if (out.size() >= bytes_max) return out + "...";
    if (const size_t length = PrintableLength(text); length > 0) {
      out.append(text.substr(0, length));
      text.remove_prefix(length);
    } else {
      out.append(fmt::format("\\x{:02x}", static_cast<uint8_t>(text.front())));
      text.remove_prefix(1);
    }
  }
  return out;
}

}  // namespace kiwi
