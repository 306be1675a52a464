#include "base/display.h"

#include <spdlog/fmt/fmt.h>
#include <utf8proc.h>

namespace kiwi {
namespace {

struct TextCharacter {
  std::string_view bytes;
  utf8proc_int32_t point;  // 0 for an invalid byte.

  size_t columns() const { return static_cast<size_t>(utf8proc_charwidth(point)); }
};

TextCharacter TakeTextCharacter(std::string_view* text) {
  utf8proc_int32_t point = 0;
  const utf8proc_ssize_t size = utf8proc_iterate(
      reinterpret_cast<const utf8proc_uint8_t*>(text->data()), std::ssize(*text), &point);
  const TextCharacter taken = size > 0
                                  ? TextCharacter{text->substr(0, static_cast<size_t>(size)), point}
                                  : TextCharacter{text->substr(0, 1), 0};
  text->remove_prefix(taken.bytes.size());
  return taken;
}

bool NeedsEscape(utf8proc_int32_t point) {
  // Persian words and emoji are spelt with the zero-width non-joiner and joiner.
  if (point == 0x200c || point == 0x200d) return false;
  const utf8proc_category_t category = utf8proc_category(point);
  return category == UTF8PROC_CATEGORY_CC || category == UTF8PROC_CATEGORY_CF ||
         category == UTF8PROC_CATEGORY_ZL || category == UTF8PROC_CATEGORY_ZP;
}

}  // namespace

std::string EscapeText(std::string_view text) {
  std::string out;
  while (!text.empty()) {
    const TextCharacter next = TakeTextCharacter(&text);
    if (NeedsEscape(next.point)) {
      for (const char byte : next.bytes)
        out += fmt::format("\\x{:02x}", static_cast<unsigned char>(byte));
    } else {
      out += next.bytes;
    }
  }
  return out;
}

std::string QuoteText(std::string_view word) {
  std::string text;
  for (const char c : word) {
    if (c == '"' || c == '\\') text += '\\';
    text += c;
  }
  text = EscapeText(text);
  const bool plain = !word.empty() && text == word && word.find_first_of(" '") == word.npos;
  return plain ? text : '"' + text + '"';
}

size_t ColumnsOf(std::string_view text) {
  size_t columns = 0;
  while (!text.empty()) columns += TakeTextCharacter(&text).columns();
  return columns;
}

std::string FitToColumns(std::string_view text, size_t columns_max) {
  constexpr std::string_view kEllipsis = "...";
  if (ColumnsOf(text) <= columns_max) return std::string(text);
  std::string out;
  for (size_t columns = kEllipsis.size(); !text.empty();) {
    const TextCharacter next = TakeTextCharacter(&text);
    columns += next.columns();
    if (columns > columns_max) break;
    out += next.bytes;
  }
  return out.append(kEllipsis);
}

}  // namespace kiwi
