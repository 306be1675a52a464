#include "keyspace/json/cbor.h"

#include <bit>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <cstring>

#include "base/coding.h"
#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"

namespace kiwi::json {
namespace {

// Converts a number of IEEE 754 that has 2, 4 or 8 bytes.
double FloatOfBits(uint64_t bits, size_t bytes) {
  if (bytes == 8) return std::bit_cast<double>(bits);
  if (bytes == 4) return std::bit_cast<float>(static_cast<uint32_t>(bits));
  const auto exponent = static_cast<int>(bits >> 10 & 0x1f);
  const auto fraction = static_cast<double>(bits & 0x3ff);
  if (exponent == 0x1f) return INFINITY;
  const double magnitude =
      exponent == 0 ? std::ldexp(fraction, -24) : std::ldexp(fraction + 1024, exponent - 25);
  return (bits & 0x8000) != 0 ? -magnitude : magnitude;
}

// Converts CBOR to the packed form. IsValid then finds bad names, strings and numbers.
// nlohmann-json reads CBOR too, but offers no way to bound its recursion while it keeps tags.
class CborReader {
 public:
  CborReader(std::string_view cbor, std::string* packed)
      : rest_(cbor), packed_(*packed), out_(packed) {}

  bool Read() { return Item(0) && rest_.empty(); }

 private:
  enum Major : uint8_t { kUnsigned, kNegative, kBytes, kText, kArray, kMap, kTag, kSimple };
  struct Head {
    Major major = kUnsigned;
    uint64_t argument = 0;
    size_t argument_bytes = 0;
  };

  bool Take(uint64_t size, std::string_view* bytes) {
    if (size > rest_.size()) return false;
    *bytes = rest_.substr(0, size);
    rest_.remove_prefix(size);
    return true;
  }

  bool ReadHead(Head* head) {
    uint8_t first = 0;
    if (!GetFixed(&rest_, &first)) return false;
    const uint8_t low = first & 0x1f;
    *head = {Major(first >> 5), low};
    if (low < 24) return true;
    std::string_view bytes;
    if (low > 27 || !Take(size_t{1} << (low - 24), &bytes)) return false;
    *head = {head->major, 0, bytes.size()};
    for (const char byte : bytes) head->argument = head->argument << 8 | static_cast<uint8_t>(byte);
    return true;
  }

  bool Item(int depth) {
    Head head;
    std::string_view text;
    if (packed_.size() > kDocumentBytesMax || !ReadHead(&head)) return false;
    switch (head.major) {
      case kUnsigned:
        out_.Int(head.argument);
        return true;
      case kNegative:
        if (head.argument > INT64_MAX) return false;
        out_.Int(-1 - Integer{head.argument});
        return true;
      case kText:
        if (!Take(head.argument, &text) || text.size() > kDocumentBytesMax) return false;
        out_.String(text);
        return true;
      case kArray:
      case kMap:
        return depth < kDepthMax && Container(head, depth + 1);
      case kTag:
        return TypedArray(head.argument);
      case kSimple:
        return Simple(head);
      default:
        return false;
    }
  }

  bool Container(const Head& head, int depth) {
    const size_t opened = out_.Open(head.major == kMap ? Kind::kObject : Kind::kArray);
    for (uint64_t i = 0; i < head.argument; ++i) {
      if (!Item(depth) || (head.major == kMap && !Item(depth))) return false;
    }
    out_.Close(opened);
    return true;
  }

  bool Simple(const Head& head) {
    constexpr uint64_t kFalse = 20;
    constexpr uint64_t kTrue = 21;
    constexpr uint64_t kNull = 22;
    if (head.argument_bytes > 1) {
      out_.Double(FloatOfBits(head.argument, head.argument_bytes));
      return true;
    }
    if (head.argument < kFalse || head.argument > kNull) return false;
    head.argument == kNull ? out_.Null() : out_.Bool(head.argument == kTrue);
    return true;
  }

  // The bits of a tag are 010fsell: float, signed, little-endian, and the logarithm of the length.
  bool TypedArray(uint64_t tag) {
    constexpr uint64_t kBrainFloats = 0x10000;  // Redis's own tag, for the upper halves of floats.
    const bool brain = tag == kBrainFloats;
    const bool floats = (tag & 0x10) != 0;
    const size_t width = brain ? 2 : size_t{floats ? 2u : 1u} << (tag & 3);
    const bool little_endian = (tag & 4) != 0;
    if (!brain && (tag < 64 || tag > 86 || width > 8 || little_endian != (width > 1))) return false;
    Head head;
    std::string_view bytes;
    if (!ReadHead(&head) || head.major != kBytes || !Take(head.argument, &bytes) ||
        bytes.size() % width != 0)
      return false;
    const size_t opened = out_.Open(Kind::kArray);
    for (; !bytes.empty(); bytes.remove_prefix(width)) {
      if (packed_.size() > kDocumentBytesMax) return false;
      uint64_t bits = 0;
      std::memcpy(&bits, bytes.data(), width);
      if (brain || floats) {
        out_.Double(brain ? FloatOfBits(bits << 16, 4) : FloatOfBits(bits, width));
      } else {
        const bool negative = (tag & 8) != 0 && bits >> (8 * width - 1) != 0;
        out_.Int(Integer{bits} - (negative ? Integer{1} << 8 * width : 0));
      }
    }
    out_.Close(opened);
    return true;
  }

  std::string_view rest_;
  const std::string& packed_;
  Builder out_;
};

}  // namespace

std::optional<std::string> TextOfCbor(std::string_view cbor) {
  std::string packed;
  if (!CborReader(cbor, &packed).Read() || !IsValid(packed)) return std::nullopt;
  return ToText(Value(packed.data()));
}

}  // namespace kiwi::json
