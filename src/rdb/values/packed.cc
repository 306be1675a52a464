#include "rdb/values/packed.h"

#include <algorithm>
#include <cstdint>
#include <cstring>

#include "base/coding.h"
#include "keyspace/types/listpack.h"

namespace kiwi::commands {
namespace {

constexpr size_t kHeaderBytes = 6;  // bytes in total, elements
constexpr uint16_t kCountUnknown = 0xffff;
constexpr uint8_t kEnd = 0xff;
constexpr uint8_t kLongBack = 0xfe;  // in ziplists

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

}  // namespace

bool OpenListpack(std::string_view block, std::string_view* elements, uint16_t* count) {
  uint32_t total = 0;
  *elements = block;
  if (!GetFixed(elements, &total) || !GetFixed(elements, count)) return false;
  if (total != block.size() || elements->empty()) return false;
  if (static_cast<uint8_t>(elements->back()) != kEnd) return false;
  elements->remove_suffix(1);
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
    // The length of the element before it: 1 byte, or 1 and 4.
    const size_t back = static_cast<uint8_t>(in.front()) == kLongBack ? 5 : 1;
    if (back >= in.size() || elements->size() >= kUnpackedElementsMax) return false;
    in.remove_prefix(back);
    if (!GetZiplistElement(&in, &elements->emplace_back())) return false;
  }
  return in.size() == 1 && (count == kCountUnknown || count == elements->size() - before);
}

void ListpackWriter::Add(std::string_view text) {
  keyspace::AppendListpackElement(text, &elements_);
  ++count_;
}

std::string ListpackWriter::Take() {
  std::string block;
  PutFixed(&block, static_cast<uint32_t>(kHeaderBytes + elements_.size() + 1));
  PutFixed(&block, static_cast<uint16_t>(std::min<size_t>(count_, kCountUnknown)));
  block.append(elements_).push_back(static_cast<char>(kEnd));
  elements_.clear();
  count_ = 0;
  return block;
}

}  // namespace kiwi::commands
