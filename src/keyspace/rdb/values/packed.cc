#include "keyspace/rdb/values/packed.h"

#include <algorithm>
#include <cstring>

#include "base/coding.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/types/listpack.h"

namespace kiwi::rdb {
namespace {

constexpr uint8_t kEnd = 0xff;
// In a ziplist or a zipmap, this byte means that a 4-byte length follows.
constexpr uint8_t kLongLength = 0xfe;

template <typename Int>
bool GetInt(std::string_view* in, std::string* out) {
  Int value = 0;
  if (!GetFixed(in, &value)) return false;
  *out = std::to_string(value);
  return true;
}

bool GetInt24(std::string_view* in, std::string* out) {
  if (in->size() < 3) return false;
  const std::string shifted = '\0' + std::string(in->substr(0, 3));
  in->remove_prefix(3);
  int32_t value = 0;
  std::memcpy(&value, shifted.data(), sizeof(value));
  *out = std::to_string(value >> 8);
  return true;
}

bool GetZiplistElement(std::string_view* in, std::string* out) {
  uint8_t first = 0;
  if (!GetBigEndian(in, &first)) return false;
  uint32_t size = first & 0x3fu;
  if (first >> 6 == 3) {
    if (first == 0xc0) return GetInt<int16_t>(in, out);
    if (first == 0xd0) return GetInt<int32_t>(in, out);
    if (first == 0xe0) return GetInt<int64_t>(in, out);
    if (first == 0xf0) return GetInt24(in, out);
    if (first == 0xfe) return GetInt<int8_t>(in, out);
    *out = std::to_string((first & 0x0f) - 1);
    return first > 0xf0 && first < 0xfe;
  }
  if (first >> 6 == 1) {  // 14 bits
    uint8_t low = 0;
    if (!GetBigEndian(in, &low)) return false;
    size = size << 8 | low;
  } else if (first >> 6 == 2 && !GetBigEndian(in, &size)) {
    return false;
  }
  if (size > in->size()) return false;
  out->assign(in->substr(0, size));
  in->remove_prefix(size);
  return true;
}

bool DecodeListpack(std::string_view block, std::vector<std::string>* elements) {
  std::string_view in;
  uint16_t count = 0;
  if (!OpenListpack(block, &in, &count)) return false;
  const size_t before = elements->size();
  while (!in.empty()) {
    keyspace::ListpackElement element;
    if (!keyspace::TakeListpackElement(&in, &element)) return false;
    if (elements->size() >= kUnpackedElementsMax) return false;
    char digits[kMaxInt64Chars];
    elements->emplace_back(element.Text(digits));
  }
  return count == kCountUnknown || count == elements->size() - before;
}

bool DecodeZiplist(std::string_view block, std::vector<std::string>* elements) {
  std::string_view in = block;
  uint32_t total = 0;
  uint32_t last = 0;
  uint16_t count = 0;
  if (!GetFixed(&in, &total) || !GetFixed(&in, &last) || !GetFixed(&in, &count)) return false;
  if (total != block.size()) return false;
  const size_t before = elements->size();
  while (!in.empty() && static_cast<uint8_t>(in.front()) != kEnd) {
    // Each element starts with the length of its predecessor.
    const size_t back = static_cast<uint8_t>(in.front()) == kLongLength ? 5 : 1;
    if (back >= in.size() || elements->size() >= kUnpackedElementsMax) return false;
    in.remove_prefix(back);
    if (!GetZiplistElement(&in, &elements->emplace_back())) return false;
  }
  return in.size() == 1 && (count == kCountUnknown || count == elements->size() - before);
}

// An intset holds the width of its integers, their count, and the integers.
bool DecodeIntset(std::string_view block, std::vector<std::string>* elements) {
  uint32_t width = 0;
  uint32_t count = 0;
  if (!GetFixed(&block, &width) || !GetFixed(&block, &count)) return false;
  if (block.size() != uint64_t{width} * count) return false;
  if (elements->size() + count > kUnpackedElementsMax) return false;
  for (; count > 0; --count) {
    std::string* const out = &elements->emplace_back();
    const bool ok = (width == 2 && GetInt<int16_t>(&block, out)) ||
                    (width == 4 && GetInt<int32_t>(&block, out)) ||
                    (width == 8 && GetInt<int64_t>(&block, out));
    if (!ok) return false;
  }
  return true;
}

// A zipmap (Redis 2.4) holds a count byte, followed by length-prefixed fields and values. Each
// value has one extra header byte, which gives the number of unused bytes after the value.
bool DecodeZipmap(std::string_view block, std::vector<std::string>* elements) {
  if (block.empty()) return false;
  block.remove_prefix(1);
  for (bool is_value = false; block.size() > 1; is_value = !is_value) {
    if (elements->size() >= kUnpackedElementsMax) return false;
    uint8_t first = 0;
    uint8_t unused = 0;
    if (!GetBigEndian(&block, &first) || first == kEnd) return false;
    uint32_t size = first;
    if (first == kLongLength && !GetFixed(&block, &size)) return false;
    if (is_value && !GetBigEndian(&block, &unused)) return false;
    if (uint64_t{size} + unused > block.size()) return false;
    elements->emplace_back(block.substr(0, size));
    block.remove_prefix(uint64_t{size} + unused);
  }
  return block.size() == 1 && static_cast<uint8_t>(block[0]) == kEnd;
}

}  // namespace

bool Unpack(Packing packing, std::string_view block, std::vector<std::string>* elements) {
  switch (packing) {
    case Packing::kListpack:
      return DecodeListpack(block, elements);
    case Packing::kZiplist:
      return DecodeZiplist(block, elements);
    case Packing::kZipmap:
      return DecodeZipmap(block, elements);
    case Packing::kIntset:
      return DecodeIntset(block, elements);
    case Packing::kNone:
    case Packing::kUnknown:
      break;
  }
  return false;
}

bool OpenListpack(std::string_view block, std::string_view* elements, uint16_t* count) {
  uint32_t total = 0;
  *elements = block;
  if (!GetFixed(elements, &total) || !GetFixed(elements, count)) return false;
  if (total != block.size() || elements->empty()) return false;
  if (static_cast<uint8_t>(elements->back()) != kEnd) return false;
  elements->remove_suffix(1);
  return true;
}

void PutListpack(std::string* out, std::string_view elements, size_t count) {
  const size_t total = sizeof(uint32_t) + sizeof(uint16_t) + elements.size() + sizeof(kEnd);
  PutLength(out, total);
  PutFixed(out, static_cast<uint32_t>(total));
  PutFixed(out, static_cast<uint16_t>(std::min<size_t>(count, kCountUnknown)));
  out->append(elements);
  PutFixed(out, kEnd);
}

}  // namespace kiwi::rdb
