#include "keyspace/types/listpack.h"

#include "base/numbers.h"

namespace kiwi::keyspace {

// --- packed elements ---

namespace {

int64_t SignExtend(uint64_t value, size_t bits) {
  const size_t shift = 64 - bits;
  return static_cast<int64_t>(value << shift) >> shift;
}

bool FitsBits(int64_t value, size_t bits) {
  return SignExtend(static_cast<uint64_t>(value), bits) == value;
}

bool IsNumber(std::string_view text, int64_t* value) {
  return text.size() <= kMaxInt64Chars && ParseInt64(text, value);
}

constexpr size_t kShortSizes = 64;  // Shorter strings have a one-byte header.

}  // namespace

int64_t ElementNumber(std::string_view element) {
  const auto first = static_cast<uint8_t>(element.front());
  if (first < kElementString6) return first;
  if (first < kElementString12) {
    return SignExtend(uint64_t{first & 0x1fu} << 8 | static_cast<uint8_t>(element[1]), 13);
  }
  uint64_t value = 0;
  std::memcpy(&value, element.data() + 1, element.size() - 1);
  return SignExtend(value, 8 * (element.size() - 1));
}

bool TakeLongNumber(std::string_view* in, int64_t* number) {
  if (in->empty()) return false;
  const ElementShape shape = ShapeOfElement(*in);
  const size_t bytes = shape.head + shape.size;
  if (shape.is_string || bytes > in->size()) return false;
  *number = ElementNumber({in->data(), bytes});
  in->remove_prefix(bytes);
  return true;
}

void AppendNumber(int64_t value, std::string* out) {
  const auto append = [&](uint8_t head, size_t bytes) {
    out->push_back(static_cast<char>(head));
    out->append(reinterpret_cast<const char*>(&value), bytes);
  };
  if (value >= 0 && value < kElementString6) return out->push_back(static_cast<char>(value));
  if (FitsBits(value, 13)) {
    out->push_back(static_cast<char>(kElementInt13 | (value >> 8 & 0x1f)));
    return out->push_back(static_cast<char>(value));
  }
  if (FitsBits(value, 16)) return append(kElementInt16, 2);
  if (FitsBits(value, 24)) return append(kElementInt24, 3);
  if (FitsBits(value, 32)) return append(kElementInt32, 4);
  append(kElementInt64, 8);
}

size_t PackedNumberBytes(int64_t number) {
  if (number >= 0 && number < kElementString6) return 1;
  if (FitsBits(number, 13)) return 2;
  for (const size_t bytes : {2, 3, 4}) {
    if (FitsBits(number, bytes * 8)) return bytes + 1;
  }
  return 9;
}

std::string_view ElementText(std::string_view element, StringScratch& scratch) {
  const ElementShape shape = ShapeOfElement(element);
  if (shape.is_string) return element.substr(shape.head);
  char* const end = FormatInt64(scratch.digits, ElementNumber(element));
  return {scratch.digits, static_cast<size_t>(end - scratch.digits)};
}

void AppendElement(std::string_view text, std::string* out) {
  int64_t value = 0;
  if (IsNumber(text, &value)) return AppendNumber(value, out);
  if (text.size() < kShortSizes) {
    out->push_back(static_cast<char>(kElementString6 | text.size()));
  } else if (text.size() < 4096) {
    out->push_back(static_cast<char>(kElementString12 | text.size() >> 8));
    out->push_back(static_cast<char>(text.size()));
  } else {
    out->push_back(static_cast<char>(kElementString32));
    PutFixed(out, static_cast<uint32_t>(text.size()));
  }
  out->append(text);
}

PackedElement::PackedElement(std::string_view text) {
  static_assert(sizeof(short_) == kShortSizes);
  int64_t value = 0;
  if (IsNumber(text, &value)) {
    AppendNumber(value, &long_);
  } else if (text.size() >= kShortSizes) {
    AppendElement(text, &long_);
  } else {
    short_[0] = static_cast<char>(kElementString6 | text.size());
    text.copy(short_ + 1, text.size());
    bytes_ = {short_, 1 + text.size()};
    return;
  }
  bytes_ = long_;
}

// --- elements with trailing lengths ---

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
