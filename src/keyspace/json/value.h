// The packed form of a JSON value (docs/formats.md). A value is a header byte, sometimes a length,
// and a payload:
//
//   0x00, 0x10, 0x20   null, false, true
//   0x30 + n           an integer in n <= 9 bytes of two's complement, as few as possible
//   0x48               a finite double
//   0x80 + n           a string of n < 128 bytes of UTF-8
//   0x5f, length       a longer string
//   0x6f, length       an array, whose payload is its elements
//   0x7f, length       an object, whose payload is its distinct names and their values by turns
//
// Numbers are little-endian. A length counts the payload's bytes and always takes four, so a change
// inside a container never moves the container's payload. Each value has only one packed form.
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "keyspace/json/meter.h"

namespace kiwi::json {

// The limits of a document. They decide the results of writes, so they are no options.
inline constexpr size_t kDocumentBytesMax = size_t{64} << 20;  // in the packed form
inline constexpr int kDepthMax = 128;                          // of nested containers

// In this folder, the message of a Status is the complete error reply for a client.
Status TooLarge();
Status TooDeep();

// The numbers are the upper four bits of the header.
enum class Kind : uint8_t { kNull, kFalse, kTrue, kInteger, kDouble, kString, kArray, kObject };

// Holds every integer of a document: INT64_MIN to UINT64_MAX.
using Integer = __int128;
constexpr bool IsStorable(Integer n) { return n >= INT64_MIN && n <= Integer{UINT64_MAX}; }

template <typename Item>
class Children;
struct Member;

// A view of a valid packed value, whose bytes must outlive it. Reading needs no lock and allocates
// nothing. Accessors that name a kind require a value of that kind.
class Value {
 public:
  static constexpr size_t kLongHeaderBytes = 5;  // A header byte and a length.

  explicit Value(const char* packed) : at_(packed) {}

  Kind kind() const { return header() >= kShortString ? Kind::kString : Kind(header() >> 4); }
  bool is_number() const { return kind() == Kind::kInteger || kind() == Kind::kDouble; }
  bool is_bool() const { return kind() == Kind::kFalse || kind() == Kind::kTrue; }
  bool is_container() const { return kind() >= Kind::kArray; }

  const char* begin() const { return at_; }
  // Every walk takes its steps with end and payload. In a unity build, GCC's budget for inlining
  // runs out before it reaches them.
  [[gnu::always_inline]] const char* end() const { return payload().data() + payload().size(); }
  std::string_view packed() const { return {at_, end()}; }
  // Returns the text of a string, or the packed content of a container.
  [[gnu::always_inline]] std::string_view payload() const {
    if (header() >= kShortString) return {at_ + 1, size_t{header()} - kShortString};
    if (!has_length()) return {at_ + 1, size_t{header()} & kLengthFollows};
    uint32_t size = 0;
    std::memcpy(&size, at_ + 1, sizeof(size));
    return {at_ + kLongHeaderBytes, size};
  }
  bool has_length() const {
    return header() < kShortString && (header() & kLengthFollows) == kLengthFollows;
  }

  Integer integer() const;
  double number() const;  // Converts an integer.

  // Returns an array's elements. For an object, returns its names and values by turns.
  Children<Value> elements() const;
  Children<Member> members() const;
  // Returns the number of a container's elements or members, which takes a pass over them.
  size_t Count(Meter& meter) const;
  // Returns the depth of nested containers, which is 0 for a scalar. Visits the whole value.
  int Depth() const;

 private:
  friend class Builder;
  static constexpr uint8_t kLengthFollows = 0x0f;
  static constexpr uint8_t kShortString = 0x80;

  uint8_t header() const { return static_cast<uint8_t>(*at_); }

  const char* at_;
};

struct Member {
  explicit Member(const char* packed) : name(packed) {}
  [[gnu::always_inline]] Value value() const { return Value(name.end()); }
  [[gnu::always_inline]] const char* end() const { return value().end(); }
  std::string_view packed() const { return {name.begin(), end()}; }

  Value name;
};

// The elements or members of a container, for a range-based loop.
template <typename Item>
class Children {
 public:
  struct Iterator {
    Item operator*() const { return Item(at); }
    [[gnu::always_inline]] void operator++() { at = Item(at).end(); }
    bool operator==(const Iterator&) const = default;

    const char* at;
  };

  explicit Children(std::string_view payload) : payload_(payload) {}
  Iterator begin() const { return {payload_.data()}; }
  Iterator end() const { return {payload_.data() + payload_.size()}; }

 private:
  std::string_view payload_;
};

inline Children<Value> Value::elements() const { return Children<Value>(payload()); }
inline Children<Member> Value::members() const { return Children<Member>(payload()); }

// Appends packed values to a string. The caller must keep to the rules above.
class Builder {
 public:
  explicit Builder(std::string* out) : out_(*out) {}

  void Null() { Header(Kind::kNull, 0); }
  void Bool(bool value) { Header(value ? Kind::kTrue : Kind::kFalse, 0); }
  void Int(Integer value);
  void Double(double value);
  // Appends the string `text` + `more`.
  void String(std::string_view text, std::string_view more = {});
  // Begins a container. Append its content, and then pass the result to Close.
  size_t Open(Kind kind);
  void Close(size_t opened);

 private:
  void Header(Kind kind, size_t low_bits) {
    out_.push_back(static_cast<char>(static_cast<size_t>(kind) << 4 | low_bits));
  }

  std::string& out_;
};

// Returns an array's element. A negative index counts from the end.
std::optional<Value> FindElement(Value array, int64_t index, Meter& meter);
std::optional<Member> FindMember(Value object, std::string_view name, Meter& meter);

// The order of SortMembers. It compares lengths first, and so is not alphabetical.
inline bool NameIsLess(std::string_view a, std::string_view b) {
  return a.size() != b.size() ? a.size() < b.size() : a < b;
}
// Replaces *sorted with the object's members, ordered by name and then by position. Returns false
// if a name occurs twice, which is possible only in an object that is being built or validated.
bool SortMembers(Value object, std::vector<Member>* sorted);

// Compares two numbers exactly.
std::partial_ordering CompareNumbers(Value a, Value b);

// Whether an integer can equal a double.
enum class Numbers : uint8_t { kByValue, kByKindAndValue };
// Compares whole values. The order of an object's members does not matter.
bool Equal(Value a, Value b, Numbers numbers, Meter& meter);

// Returns true if the untrusted `block` is exactly one packed value within the limits.
bool IsValid(std::string_view block);

}  // namespace kiwi::json
