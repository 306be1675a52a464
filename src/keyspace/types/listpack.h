// The elements of a Redis listpack: packed elements, each followed by its length for backward
// traversal. DUMP payloads use it for streams and small collections.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/numbers.h"

namespace kiwi::keyspace {

struct ListpackElement {
  std::string_view packed;  // without the trailing length
  std::string_view bytes;   // of a string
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

// Packs the text of an integer as a number.
void AppendListpackElement(std::string_view text, std::string* out);
void AppendListpackNumber(int64_t number, std::string* out);
// Returns how many bytes AppendListpackNumber appends.
size_t ListpackNumberBytes(int64_t number);

// Appends packed elements, adding the trailing length to each.
void AppendToListpack(std::string_view packed, std::string* out);
// Returns how many bytes AppendToListpack appends.
size_t BytesInListpack(std::string_view packed);

}  // namespace kiwi::keyspace
