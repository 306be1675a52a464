#include "keyspace/types/listpack.h"

#include "keyspace/types/packed_element.h"

namespace kiwi::keyspace {
namespace {

// The trailing length has 7 bits per byte.
size_t BackLengthBytes(size_t element) {
  if (element <= 127) return 1;
  if (element < 16383) return 2;
  if (element < 2097151) return 3;
  return element < 268435455 ? 4 : 5;
}

void AppendBackLength(size_t element, std::string* out) {
  const size_t bytes = BackLengthBytes(element);
  for (size_t i = 0; i < bytes; ++i) {
    const size_t bits = element >> (7 * (bytes - 1 - i)) & 0x7f;
    out->push_back(static_cast<char>(i == 0 ? bits : bits | 0x80));
  }
}

}  // namespace

bool TakeListpackElement(std::string_view* in, ListpackElement* element) {
  std::string_view& packed = element->packed;
  if (!TakeElement(in, &packed)) return false;
  const size_t back = BackLengthBytes(packed.size());
  if (back > in->size()) return false;
  in->remove_prefix(back);
  const ElementShape shape = ShapeOfElement(packed);
  element->is_number = !shape.is_string;
  if (shape.is_string) {
    element->bytes = packed.substr(shape.head);
  } else {
    element->number = ElementNumber(packed);
  }
  return true;
}

void AppendListpackElement(std::string_view text, std::string* out) {
  const size_t begin = out->size();
  AppendElement(text, out);
  AppendBackLength(out->size() - begin, out);
}

void AppendListpackNumber(int64_t number, std::string* out) {
  const size_t begin = out->size();
  AppendNumber(number, out);
  AppendBackLength(out->size() - begin, out);
}

size_t ListpackNumberBytes(int64_t number) { return PackedNumberBytes(number) + 1; }

void AppendToListpack(std::string_view packed, std::string* out) {
  for (std::string_view element; TakeElement(&packed, &element);) {
    out->append(element);
    AppendBackLength(element.size(), out);
  }
}

size_t BytesInListpack(std::string_view packed) {
  size_t bytes = packed.size();
  for (std::string_view element; TakeElement(&packed, &element);) {
    bytes += BackLengthBytes(element.size());
  }
  return bytes;
}

}  // namespace kiwi::keyspace
