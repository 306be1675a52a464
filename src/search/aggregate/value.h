// The values in the rows of an aggregation, with the coercions of RediSearch.
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

namespace kiwi::search {

class Value {
 public:
  using List = std::vector<Value>;
  // The numbers are part of the wire format. A reply leaves out a missing value, but not a null.
  enum class Kind : uint8_t { kNumber, kText, kList, kNull, kMissing };

  Value() = default;
  explicit Value(double number) : data_(number) {}
  explicit Value(std::string text) : data_(std::move(text)) {}
  explicit Value(List list) : data_(std::move(list)) {}
  static Value Null() {
    Value null;
    null.data_ = nullptr;
    return null;
  }

  Kind kind() const { return static_cast<Kind>(data_.index()); }
  bool present() const { return kind() < Kind::kNull; }
  // Each returns null for another kind.
  const double* number() const { return std::get_if<double>(&data_); }
  const std::string* text() const { return std::get_if<std::string>(&data_); }
  const List* list() const { return std::get_if<List>(&data_); }
  List* list() { return std::get_if<List>(&data_); }
  // Reuses the memory of an earlier text.
  void SetText(std::string_view text);

  // A text converts if it is a number, or empty.
  std::optional<double> ToNumber() const;
  // Computed numbers have 12 digits. Lists and nulls yield an empty text.
  std::string ToText() const;
  bool IsTrue() const;
  size_t memory_bytes() const;

  // Equal values have equal encodings. Decode advances *in, and checks untrusted bytes.
  void Encode(std::string* out) const;
  static void EncodeListHead(size_t count, std::string* out);  // The elements must follow.
  [[nodiscard]] bool Decode(std::string_view* in, int depth = 0);

 private:
  std::variant<double, std::string, List, std::nullptr_t, std::monostate> data_ = std::monostate();
};

using Row = std::vector<Value>;

// A total order for sorting: numbers, NaN, texts, lists, and then the absent values.
std::weak_ordering CompareValues(const Value& a, const Value& b);
// Returns true if `a` is sorted before `b`. Absent values come last in both directions.
inline bool SortsFirst(const Value& a, const Value& b, bool descending) {
  const std::weak_ordering order = CompareValues(a, b);
  return descending && a.present() && b.present() ? order > 0 : order < 0;
}

// Formats a number that comes from a document, without losing digits.
std::string ExactText(double number);

}  // namespace kiwi::search
