#include "search/aggregate/value.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <cstdlib>
#include <limits>

#include "base/coding.h"

namespace kiwi::search {
namespace {

bool IsWholeNumber(double number) {
  return std::abs(number) < 0x1p63 && std::trunc(number) == number;
}

}  // namespace

void Value::SetText(std::string_view text) {
  if (auto* const own = std::get_if<std::string>(&data_)) return void(own->assign(text));
  data_ = std::string(text);
}

std::optional<double> Value::ToNumber() const {
  constexpr size_t kDigitsMax = 512;
  if (number() != nullptr) return *number();
  if (text() == nullptr || text()->size() > kDigitsMax) return std::nullopt;
  char* end = nullptr;
  const double parsed = std::strtod(text()->c_str(), &end);
  return end == text()->c_str() + text()->size() ? std::optional(parsed) : std::nullopt;
}

std::string Value::ToText() const {
  if (number() == nullptr) return text() != nullptr ? *text() : "";
  if (std::isnan(*number())) return "nan";  // Its sign depends on the processor.
  return IsWholeNumber(*number()) ? ExactText(*number()) : fmt::format("{:.12g}", *number());
}

bool Value::IsTrue() const {
  if (number() != nullptr) return *number() != 0;
  return (text() != nullptr && !text()->empty()) || (list() != nullptr && !list()->empty());
}

size_t Value::memory_bytes() const {
  size_t bytes = sizeof(Value) + (text() != nullptr ? text()->size() : 0);
  if (list() == nullptr) return bytes;
  for (const Value& item : *list()) bytes += item.memory_bytes();
  return bytes;
}

void Value::Encode(std::string* out) const {
  out->push_back(static_cast<char>(kind()));
  if (text() != nullptr) PutLengthPrefixed(out, *text());
  // Adding 0 turns -0 into 0.
  if (number() != nullptr)
    PutFixed(out,
             std::isnan(*number()) ? std::numeric_limits<double>::quiet_NaN() : *number() + 0.0);
  if (list() == nullptr) return;
  PutVarint(out, list()->size());
  for (const Value& item : *list()) item.Encode(out);
}

void Value::EncodeListHead(size_t count, std::string* out) {
  out->push_back(static_cast<char>(Kind::kList));
  PutVarint(out, count);
}

bool Value::Decode(std::string_view* in, int depth) {
  constexpr int kDepthMax = 8;
  uint8_t code = 0;
  if (depth > kDepthMax || !GetFixed(in, &code)) return false;
  switch (static_cast<Kind>(code)) {
    case Kind::kNumber:
      return GetFixed(in, &data_.emplace<double>());
    case Kind::kText: {
      std::string_view bytes;
      if (!GetLengthPrefixed(in, &bytes)) return false;
      SetText(bytes);
      return true;
    }
    case Kind::kList: {
      uint64_t count = 0;
      if (!GetVarint(in, &count)) return false;
      for (List& items = data_.emplace<List>(); count > 0; --count) {
        if (!items.emplace_back().Decode(in, depth + 1)) return false;
      }
      return true;
    }
    case Kind::kNull:
      data_ = nullptr;
      return true;
    case Kind::kMissing:
      data_ = std::monostate();
      return true;
  }
  return false;
}

std::weak_ordering CompareValues(const Value& a, const Value& b) {
  if (!a.present() || !b.present()) return b.present() <=> a.present();
  if (a.kind() != b.kind()) return a.kind() <=> b.kind();
  if (a.text() != nullptr) return *a.text() <=> *b.text();
  if (a.list() != nullptr) {
    return std::lexicographical_compare_three_way(
        a.list()->begin(), a.list()->end(), b.list()->begin(), b.list()->end(), CompareValues);
  }
  const double x = *a.number();
  const double y = *b.number();
  if (std::isnan(x) || std::isnan(y)) return std::isnan(x) <=> std::isnan(y);
  return (x > y) <=> (x < y);
}

std::string ExactText(double number) {
  return IsWholeNumber(number) ? std::to_string(static_cast<int64_t>(number))
                               : fmt::format("{}", number);
}

}  // namespace kiwi::search
