#include "keyspace/json/printer.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <cstdint>
#include <cstring>
#include <iterator>

namespace kiwi::json {
namespace {

bool NeedsEscape(char c) { return static_cast<uint8_t>(c) < 0x20 || c == '"' || c == '\\'; }

// Returns the length of the longest prefix that needs no escape.
size_t UnescapedPrefix(std::string_view text) {
  constexpr uint64_t kOnes = 0x0101010101010101;
  const auto has_byte_below = [](uint64_t word, uint64_t limit) {
    return (word - kOnes * limit) & ~word & kOnes * 0x80;
  };
  size_t size = 0;
  for (uint64_t word = 0; size + sizeof(word) <= text.size(); size += sizeof(word)) {
    std::memcpy(&word, text.data() + size, sizeof(word));
    if ((has_byte_below(word, 0x20) | has_byte_below(word ^ kOnes * '"', 1) |
         has_byte_below(word ^ kOnes * '\\', 1)) != 0) {
      break;
    }
  }
  while (size < text.size() && !NeedsEscape(text[size])) ++size;
  return size;
}

void AppendEscape(char c, std::string& out) {
  constexpr std::string_view kEscaped = "\"\\\b\f\n\r\t";
  constexpr std::string_view kLetters = "\"\\bfnrt";
  out += '\\';
  if (const size_t i = kEscaped.find(c); i != std::string_view::npos) {
    out += kLetters[i];
  } else {
    out += c < 0x10 ? "u000" : "u001";
    out += "0123456789abcdef"[c & 0xf];
  }
}

// Returns an upper bound for the compact text of a value and the separator after it.
size_t TextBytesMax(Value value) {
  if (value.is_container()) {
    size_t bytes = 3;
    for (const Value child : value.elements()) bytes += TextBytesMax(child);
    return bytes;
  }
  if (value.kind() != Kind::kString) return 6 * value.packed().size();
  const std::string_view rest = value.payload().substr(UnescapedPrefix(value.payload()));
  return 3 + value.payload().size() +
         5 * static_cast<size_t>(std::ranges::count_if(rest, NeedsEscape));
}

}  // namespace

void Printer::Print(Value value) {
  if (!meter_.Spend(value.packed().size())) return;
  if (meter_.reserves()) {  // The charge for the text comes too late for a reservation.
    const size_t bytes = out_.size() + TextBytesMax(value);
    if (bytes > out_.capacity() && !meter_.Foresee(bytes)) return;
    out_.reserve(bytes);
  }
  PrintValue(value);
  Reserve(0);
}

void Printer::Open(char bracket) {
  out_ += bracket;
  ++depth_;
  has_items_ = false;
}

void Printer::Item() {
  if (has_items_) out_ += ',';
  has_items_ = true;
  BreakLine();
}

void Printer::Name(std::string_view name) {
  Item();
  PrintString(name);
  out_ += ':';
  if (!format_.space.empty() && ReserveWhitespace(format_.space.size())) out_ += format_.space;
}

void Printer::Close(char bracket) {
  --depth_;
  if (has_items_) BreakLine();
  out_ += bracket;
  has_items_ = true;
}

void Printer::BreakLine() {
  const size_t bytes = format_.newline.size() + depth_ * format_.indent.size();
  if (bytes == 0 || !meter_.Spend(depth_) || !ReserveWhitespace(bytes)) return;
  out_ += format_.newline;
  for (size_t i = 0; i < depth_; ++i) out_ += format_.indent;
}

// Print charges a unit for each byte of a value, and whitespace costs the same. The text exists
// twice while its buffer grows.
bool Printer::ReserveWhitespace(size_t bytes) {
  return meter_.Spend(bytes) && Reserve(bytes) && meter_.Foresee(held_);
}

bool Printer::Reserve(size_t more) {
  if (meter_.exhausted()) return false;
  const size_t bytes = out_.size() + more - held_;
  held_ += bytes;
  return meter_.Spend(WorkOfCopy(bytes)) && meter_.Hold(bytes);
}

void Printer::PrintValue(Value value) {
  switch (value.kind()) {
    case Kind::kNull:
      out_ += "null";
      return;
    case Kind::kFalse:
      out_ += "false";
      return;
    case Kind::kTrue:
      out_ += "true";
      return;
    case Kind::kInteger:
      return PrintInteger(value.integer());
    case Kind::kDouble:
      return PrintDouble(value.number());
    case Kind::kString:
      return PrintString(value.payload());
    case Kind::kArray:
      Open('[');
      for (const Value element : value.elements()) {
        Item();
        PrintValue(element);
      }
      return Close(']');
    case Kind::kObject:
      Open('{');
      for (const Member member : value.members()) {
        Name(member.name.payload());
        PrintValue(member.value());
      }
      return Close('}');
  }
}

void Printer::PrintString(std::string_view text) {
  out_ += '"';
  for (;;) {
    const size_t size = UnescapedPrefix(text);
    out_.append(text.data(), size);
    if (size == text.size()) break;
    AppendEscape(text[size], out_);
    text.remove_prefix(size + 1);
  }
  out_ += '"';
}

void Printer::PrintInteger(Integer value) {
  char digits[24];
  const char* const end =
      value < 0 ? std::to_chars(digits, std::end(digits), static_cast<int64_t>(value)).ptr
                : std::to_chars(digits, std::end(digits), static_cast<uint64_t>(value)).ptr;
  out_.append(digits, static_cast<size_t>(end - digits));
}

// Prints the fewest digits that parse back to the value. A double always has a point or an
// exponent, as in 3.0, 0.00001, 1e16 and 1.5e-7, so that it stays a double.
void Printer::PrintDouble(double value) {
  char digits[32];
  const double magnitude = std::fabs(value);
  const bool fixed = magnitude < 1e16 && (magnitude >= 1e-5 || magnitude == 0);
  const auto format = fixed ? std::chars_format::fixed : std::chars_format::scientific;
  const std::string_view text(digits, std::to_chars(digits, std::end(digits), value, format).ptr);
  if (fixed) {
    out_ += text;
    if (value == std::trunc(value)) out_ += ".0";
    return;
  }
  const size_t sign = text.find('e') + 1;
  out_ += text.substr(0, text[sign] == '-' ? sign + 1 : sign);
  out_ += text.substr(text.find_first_not_of('0', sign + 1));
}

std::string ToText(Value value) {
  std::string text;
  Meter meter = Meter::Unlimited();
  Printer(&text, meter).Print(value);
  return text;
}

}  // namespace kiwi::json
