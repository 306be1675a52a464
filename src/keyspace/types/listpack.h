// The element encoding of Redis's listpack, which lists, streams and DUMP payloads share.
#pragma once

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>

#include "base/coding.h"
#include "base/numbers.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {

// --- packed elements ---
//
// Strings encoded like listpack elements, but without the trailing length. An integer takes 1 to 9
// bytes, and any other string has a header of 1, 2 or 5 bytes. The encoding is canonical, so packed
// elements can be compared directly. https://github.com/antirez/listpack

enum : uint8_t {
  kElementString6 = 0x80,  // ORed with a 6-bit length; lower values are 7-bit integers
  kElementInt13 = 0xc0,
  kElementString12 = 0xe0,
  kElementString32 = 0xf0,
  kElementInt16 = 0xf1,
  kElementInt24 = 0xf2,
  kElementInt32 = 0xf3,
  kElementInt64 = 0xf4,
};

// The layout of a packed element.
struct ElementShape {
  size_t head = 1;  // header bytes
  size_t size = 0;  // payload bytes; not checked against the input's size
  bool is_string = false;
};
// Reads the layout of the first element of `in`, which is not empty.
inline ElementShape ShapeOfElement(std::string_view in) {
  const auto first = static_cast<uint8_t>(in.front());
  if (first < kElementString6) return {};
  if (first < kElementInt13) return {1, size_t{first} & 0x3f, true};
  if (first < kElementString12) return {1, 1, false};
  if (first < kElementString32) {
    return {2, (first & size_t{0x0f}) << 8 | (in.size() < 2 ? 0 : static_cast<uint8_t>(in[1])),
            true};
  }
  if (first > kElementInt64) return {1, SIZE_MAX / 2, false};  // invalid first byte
  if (first > kElementString32)
    return {1, first == kElementInt64 ? 8 : first - size_t{0xef}, false};
  std::string_view rest = in.substr(1);
  uint32_t size = 0;
  GetFixed(&rest, &size);
  return {5, size, true};
}

// Returns the size of an element that is known to be complete.
inline size_t SizeOfElement(const char* element) {
  const auto first = static_cast<uint8_t>(*element);
  // Branch-free for short strings and small integers, which are common and mixed unpredictably.
  if (first < kElementInt13)
    return 1 + (static_cast<size_t>(first) & 0x3f & -static_cast<size_t>(first >> 7));
  const ElementShape shape = ShapeOfElement({element, 5});  // reads only the element's own header
  return shape.head + shape.size;
}

// Consumes one packed element. Returns false if the input is damaged or truncated.
inline bool TakeElement(std::string_view* in, std::string_view* element) {
  if (in->empty()) return false;
  const ElementShape shape = ShapeOfElement(*in);
  if (shape.head + shape.size > in->size()) return false;
  *element = in->substr(0, shape.head + shape.size);
  in->remove_prefix(element->size());
  return true;
}

// Returns the value of an integer element.
int64_t ElementNumber(std::string_view element);
// The general case of TakeNumber, whose common case must be small enough to be inlined.
bool TakeLongNumber(std::string_view* in, int64_t* number);
// Takes the next element, which must be an integer.
inline bool TakeNumber(std::string_view* in, int64_t* number) {
  if (in->empty() || static_cast<uint8_t>(in->front()) >= kElementString6)
    return TakeLongNumber(in, number);
  *number = in->front();
  in->remove_prefix(1);
  return true;
}
// Returns the text of a packed element. For an integer, the result points into `scratch`.
std::string_view ElementText(std::string_view element, StringScratch& scratch);
void AppendElement(std::string_view text, std::string* out);
void AppendNumber(int64_t number, std::string* out);
size_t PackedNumberBytes(int64_t number);

// Holds the packed encoding of one element. A short element needs no heap allocation.
class PackedElement {
 public:
  explicit PackedElement(std::string_view text);
  PackedElement(const PackedElement&) = delete;
  PackedElement& operator=(const PackedElement&) = delete;

  std::string_view bytes() const { return bytes_; }

 private:
  char short_[64];
  std::string long_;  // also used for numbers
  std::string_view bytes_;
};

// --- elements with trailing lengths ---
//
// The elements of a Redis listpack: packed elements, each followed by its length for backward
// traversal. DUMP payloads use it for streams and small collections.

struct ListpackElement {
  std::string_view packed;  // without the trailing length
  std::string_view bytes;   // the text, if the element is a string
  int64_t number = 0;
  bool is_number = false;

  // `digits` is scratch space of kMaxInt64Chars bytes.
  std::string_view Text(char* digits) const {
    if (!is_number) return bytes;
    return {digits, static_cast<size_t>(FormatInt64(digits, number) - digits)};
  }
};

// Consumes the next element. Returns false if it is truncated or malformed.
bool TakeListpackElement(std::string_view* in, ListpackElement* element);
// Takes the next element, which must be a number.
inline bool TakeListpackNumber(std::string_view* in, int64_t* number) {
  ListpackElement element;
  if (!TakeListpackElement(in, &element)) return false;
  *number = element.number;
  return element.is_number;
}

// Appends `text` with its trailing length. Text that is a canonical integer is stored as a number.
void AppendListpackElement(std::string_view text, std::string* out);
void AppendListpackNumber(int64_t number, std::string* out);
// Returns how many bytes AppendListpackNumber appends.
size_t ListpackNumberBytes(int64_t number);

// Appends packed elements, adding the trailing length to each.
void AppendToListpack(std::string_view packed, std::string* out);
// Returns how many bytes AppendToListpack appends.
size_t BytesInListpack(std::string_view packed);

}  // namespace kiwi::keyspace
