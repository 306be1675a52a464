#include "rdb/values/decoder.h"

#include <cmath>
#include <limits>
#include <optional>
#include <unordered_set>

#include "base/coding.h"
#include "base/crc64.h"
#include "base/lzf.h"
#include "base/numbers.h"
#include "base/string_hash.h"
#include "keyspace/types/string_value.h"
#include "rdb/format/output.h"
#include "rdb/values/encoder.h"
#include "rdb/values/packed.h"

namespace kiwi::commands {
namespace {

using keyspace::Element;
using keyspace::ElementCursor;
using keyspace::Type;

constexpr uint16_t kVersion = 10;       // written
constexpr uint16_t kVersionMax = 11;    // read: of Redis 7.2
constexpr size_t kFooterBytes = 10;     // version, checksum
constexpr size_t kGroupGrowthMax = 32;  // what a byte of a consumer group takes in memory
constexpr auto kMaxStringBytes = static_cast<size_t>(keyspace::kStringBytesMax);

enum : uint8_t {
  kTypeString = 0,
  kTypeList = 1,
  kTypeSet = 2,
  kTypeZsetText = 3,
  kTypeHash = 4,
  kTypeZset = 5,
  kTypeHashZipmap = 9,
  kTypeListZiplist = 10,
  kTypeSetInts = 11,
  kTypeZsetZiplist = 12,
  kTypeHashZiplist = 13,
  kTypeListZiplists = 14,
  kTypeHashListpack = 16,
  kTypeZsetListpack = 17,
  kTypeListListpacks = 18,
  kTypeSetListpack = 20,
};
// How a part of a kTypeListListpacks holds its elements.
enum : uint8_t { kPartElement = 1, kPartListpack = 2 };
constexpr size_t kPartBytes = 4096;

// A length begins with two bits that say how it goes on.
enum : uint8_t { kLength6 = 0, kLength14 = 1, kLength32Or64 = 2, kPackedString = 3 };
constexpr uint8_t kLength32 = 0x80;
constexpr uint8_t kLength64 = 0x81;
enum : uint8_t { kInt8 = 0, kInt16 = 1, kInt32 = 2, kLzf = 3 };

}  // namespace

void PutLength(std::string* out, uint64_t n) {
  if (n < (1u << 6)) {
    out->push_back(static_cast<char>(n));
  } else if (n < (1u << 14)) {
    PutBigEndian(out, static_cast<uint16_t>(n | (1u << 14)));
  } else if (n <= std::numeric_limits<uint32_t>::max()) {
    out->push_back(static_cast<char>(kLength32));
    PutBigEndian(out, static_cast<uint32_t>(n));
  } else {
    out->push_back(static_cast<char>(kLength64));
    PutBigEndian(out, n);
  }
}

namespace {

template <typename T>
void PutPackedInt(std::string* out, uint8_t kind, int64_t value) {
  out->push_back(static_cast<char>(kPackedString << 6 | kind));
  PutFixed(out, static_cast<T>(value));
}

template <typename T>
bool FitsIn(int64_t value) {
  return value >= std::numeric_limits<T>::min() && value <= std::numeric_limits<T>::max();
}

}  // namespace

void PutString(std::string* out, std::string_view bytes) {
  int64_t value = 0;
  if (bytes.size() <= 11 && ParseInt64(bytes, &value) && FitsIn<int32_t>(value)) {
    if (FitsIn<int8_t>(value)) return PutPackedInt<int8_t>(out, kInt8, value);
    if (FitsIn<int16_t>(value)) return PutPackedInt<int16_t>(out, kInt16, value);
    return PutPackedInt<int32_t>(out, kInt32, value);
  }
  PutLength(out, bytes.size());
  out->append(bytes);
}

void PutFooter(std::string* out) {
  PutFixed(out, kVersion);
  PutFixed(out, Crc64Jones(*out));
}

namespace {

// A length, or with *packed the kind of a packed string.
bool GetLength(std::string_view* in, uint64_t* n, bool* packed) {
  if (in->empty()) return false;
  const auto first = static_cast<uint8_t>(in->front());
  in->remove_prefix(1);
  *packed = first >> 6 == kPackedString;
  *n = first & 0x3f;
  if (first >> 6 == kLength6 || *packed) return true;
  if (first >> 6 == kLength14) {
    uint8_t low = 0;
    if (!GetBigEndian(in, &low)) return false;
    *n = *n << 8 | low;
    return true;
  }
  if (first == kLength64) return GetBigEndian(in, n);
  uint32_t n32 = 0;
  if (first != kLength32 || !GetBigEndian(in, &n32)) return false;
  *n = n32;
  return true;
}

}  // namespace

bool GetPlainLength(std::string_view* in, uint64_t* n) {
  bool packed = false;
  return GetLength(in, n, &packed) && !packed;
}

namespace {

template <typename T>
bool GetPackedInt(std::string_view* in, std::string* out) {
  T value = 0;
  if (!GetFixed(in, &value)) return false;
  *out = std::to_string(value);
  return true;
}

bool GetLzf(std::string_view* in, std::string* out) {
  uint64_t compressed = 0;
  uint64_t size = 0;
  if (!GetPlainLength(in, &compressed) || !GetPlainLength(in, &size)) return false;
  if (compressed > in->size()) return false;
  const std::string_view block = in->substr(0, compressed);
  in->remove_prefix(compressed);
  return size <= kMaxStringBytes && DecompressLzf(block, size, out);
}

}  // namespace

bool GetString(std::string_view* in, std::string* out) {
  uint64_t n = 0;
  bool packed = false;
  if (!GetLength(in, &n, &packed)) return false;
  if (!packed) {
    if (n > in->size() || n > kMaxStringBytes) return false;
    out->assign(in->substr(0, n));
    in->remove_prefix(n);
    return true;
  }
  switch (n) {
    case kInt8:
      return GetPackedInt<int8_t>(in, out);
    case kInt16:
      return GetPackedInt<int16_t>(in, out);
    case kInt32:
      return GetPackedInt<int32_t>(in, out);
    case kLzf:
      return GetLzf(in, out);
    default:
      return false;
  }
}

namespace {

// size: of the string once it is unpacked.
bool SkipString(std::string_view* in, uint64_t* size) {
  uint64_t n = 0;
  bool packed = false;
  if (!GetLength(in, &n, &packed)) return false;
  uint64_t stored = n;
  *size = n;
  if (packed && n == kLzf) {
    if (!GetPlainLength(in, &stored) || !GetPlainLength(in, size)) return false;
    if (*size > kMaxStringBytes || *size / kLzfGrowthMax > stored) return false;
  } else if (packed) {
    stored = uint64_t{1} << n;  // an integer of 1, 2 or 4 bytes
    *size = kMaxVarint64Bytes + 1;
    if (n > kInt32) return false;
  }
  if (stored > in->size()) return false;
  in->remove_prefix(stored);
  return true;
}

// The score of a kTypeZsetText; a length above 252 is a score itself.
void SkipTextScore(std::string_view* in) {
  uint8_t size = 0;
  if (GetBigEndian(in, &size) && size <= 252) in->remove_prefix(std::min<size_t>(size, in->size()));
}

bool GetMembers(std::string_view* in, DumpedValue* value) {
  uint64_t count = 0;
  if (!GetPlainLength(in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    if (!GetString(in, &value->fields.emplace_back().first)) return false;
  }
  return true;
}

template <typename T>
bool GetInts(std::string_view block, DumpedValue* value) {
  if (block.size() / sizeof(T) > kUnpackedElementsMax) return false;
  for (T number = 0; GetFixed(&block, &number);) {
    value->fields.emplace_back(std::to_string(number), "");
  }
  return block.empty();
}

// Redis's intset: 4 bytes with the width of each integer, 4 with their number, then they.
bool GetSetInts(std::string_view* in, DumpedValue* value) {
  std::string bytes;
  if (!GetString(in, &bytes)) return false;
  std::string_view block = bytes;
  uint32_t width = 0;
  uint32_t count = 0;
  if (!GetFixed(&block, &width) || !GetFixed(&block, &count)) return false;
  if (block.size() != uint64_t{width} * count) return false;
  return (width == 2 && GetInts<int16_t>(block, value)) ||
         (width == 4 && GetInts<int32_t>(block, value)) ||
         (width == 8 && GetInts<int64_t>(block, value));
}

std::string ScoreBytes(double score) {
  std::string bytes;
  PutFixed(&bytes, score);
  return bytes;
}

bool GetScores(std::string_view* in, DumpedValue* value) {
  uint64_t count = 0;
  if (!GetPlainLength(in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    auto& [member, score] = value->fields.emplace_back();
    if (!GetString(in, &member) || in->size() < sizeof(double)) return false;
    score = in->substr(0, sizeof(double));
    in->remove_prefix(sizeof(double));
    if (std::isnan(ScoreOf(score))) return false;
  }
  return true;
}

// Scores as text, with a byte for its length, as versions before Redis 4.0 wrote them.
bool GetTextScores(std::string_view* in, DumpedValue* value) {
  enum : uint8_t { kNan = 253, kInfinite = 254, kNegativeInfinite = 255 };
  uint64_t count = 0;
  if (!GetPlainLength(in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    auto& [member, bytes] = value->fields.emplace_back();
    uint8_t size = 0;
    if (!GetString(in, &member) || !GetBigEndian(in, &size) || size == kNan) return false;
    double score = std::numeric_limits<double>::infinity();
    if (size == kNegativeInfinite) score = -score;
    if (size < kNan) {
      if (size > in->size() || !ParseDouble(in->substr(0, size), &score)) return false;
      in->remove_prefix(size);
    }
    bytes = ScoreBytes(score);
  }
  return true;
}

bool GetPairs(std::string_view* in, DumpedValue* value) {
  uint64_t count = 0;
  if (!GetPlainLength(in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    auto& [field, content] = value->fields.emplace_back();
    if (!GetString(in, &field) || !GetString(in, &content)) return false;
  }
  return true;
}

// The elements of a collection that is one listpack, or one ziplist as before Redis 7.
bool GetPackedElements(uint8_t type, std::string_view* in, std::vector<std::string>* elements) {
  std::string block;
  if (!GetString(in, &block)) return false;
  return type == kTypeHashZiplist || type == kTypeZsetZiplist ? DecodeZiplist(block, elements)
                                                              : DecodeListpack(block, elements);
}

bool GetPackedMembers(uint8_t type, std::string_view* in, DumpedValue* value) {
  std::vector<std::string> elements;
  if (!GetPackedElements(type, in, &elements)) return false;
  for (std::string& element : elements) value->fields.emplace_back(std::move(element), "");
  return true;
}

bool GetPackedPairs(uint8_t type, std::string_view* in, DumpedValue* value) {
  std::vector<std::string> elements;
  if (!GetPackedElements(type, in, &elements) || elements.size() % 2 != 0) return false;
  for (size_t i = 0; i < elements.size(); i += 2) {
    value->fields.emplace_back(std::move(elements[i]), std::move(elements[i + 1]));
  }
  return true;
}

bool GetPackedScores(uint8_t type, std::string_view* in, DumpedValue* value) {
  if (!GetPackedPairs(type, in, value)) return false;
  for (auto& [member, text] : value->fields) {
    double score = 0;
    if (!ParseDouble(text, &score)) return false;
    text = ScoreBytes(score);
  }
  return true;
}

// Small hashes of Redis 2.4: a byte with their size, then fields and values, each behind its length. A value has
// a byte more, which tells how many unused ones follow it.
bool GetZipmap(std::string_view* in, DumpedValue* value) {
  enum : uint8_t { kLongLength = 254, kZipmapEnd = 255 };
  std::string bytes;
  if (!GetString(in, &bytes) || bytes.empty()) return false;
  std::string_view block = std::string_view(bytes).substr(1);
  const auto take = [&block](bool is_value, std::string* out) {
    uint8_t first = 0;
    uint8_t unused = 0;
    if (!GetBigEndian(&block, &first) || first == kZipmapEnd) return false;
    uint32_t size = first;
    if (first == kLongLength && !GetFixed(&block, &size)) return false;
    if (is_value && !GetBigEndian(&block, &unused)) return false;
    if (uint64_t{size} + unused > block.size()) return false;
    out->assign(block.substr(0, size));
    block.remove_prefix(uint64_t{size} + unused);
    return true;
  };
  while (block.size() > 1) {
    auto& [field, content] = value->fields.emplace_back();
    if (!take(false, &field) || !take(true, &content)) return false;
  }
  return block.size() == 1 && static_cast<uint8_t>(block[0]) == kZipmapEnd;
}

// The number of parts, then each of them.
bool GetListParts(uint8_t type, std::string_view* in, DumpedValue* value) {
  uint64_t count = 1;
  if (type != kTypeListZiplist && !GetPlainLength(in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    uint64_t kind = type == kTypeList ? kPartElement : 0;
    if (type == kTypeListListpacks && !GetPlainLength(in, &kind)) return false;
    std::string part;
    if (!GetString(in, &part)) return false;
    if (kind == kPartElement) {
      value->elements.push_back(std::move(part));
    } else if (type == kTypeListListpacks) {
      if (kind != kPartListpack || !DecodeListpack(part, &value->elements)) return false;
    } else if (!DecodeZiplist(part, &value->elements)) {
      return false;
    }
  }
  return !value->elements.empty();
}

bool FieldsAreValid(const DumpedValue& value) {
  std::unordered_set<std::string_view, StringHash> seen;
  for (const auto& [field, content] : value.fields) {
    if (!seen.insert(field).second) return false;
  }
  return !value.fields.empty();
}

}  // namespace

double ScoreOf(std::string_view bytes) {
  double score = 0;
  GetFixed(&bytes, &score);
  return score;
}

std::string EncodeStringDump(std::string_view bytes) {
  std::string out;
  out.reserve(bytes.size() + 32);
  out.push_back(static_cast<char>(kTypeString));
  PutString(&out, bytes);
  PutFooter(&out);
  return out;
}

namespace {

// Returns the number of elements, then each of them: its text, and what `put_rest` adds.
template <typename PutRest>
std::string EncodeElements(uint8_t type, const ElementCursor& cursor, PutRest put_rest) {
  std::string out(1, static_cast<char>(type));
  PutLength(&out, cursor.size);
  cursor.for_each([&](const Element& element) {
    PutString(&out, element.text);
    put_rest(element, &out);
  });
  PutFooter(&out);
  return out;
}

}  // namespace

std::string EncodeSetDump(const ElementCursor& cursor) {
  return EncodeElements(kTypeSet, cursor, [](const Element&, std::string*) {});
}

std::string EncodeZsetDump(const ElementCursor& cursor) {
  return EncodeElements(kTypeZset, cursor, [](const Element& member, std::string* out) {
    PutFixed(out, member.score);
  });
}

std::string EncodeHashDump(const ElementCursor& cursor) {
  return EncodeElements(kTypeHash, cursor, [](const Element& field, std::string* out) {
    PutString(out, field.value);
  });
}

std::string EncodeListDump(const ElementCursor& cursor) {
  std::string parts;
  uint64_t count = 0;
  ListpackWriter listpack;
  const auto add_part = [&] {
    PutLength(&parts, kPartListpack);
    PutString(&parts, listpack.Take());
    ++count;
  };
  cursor.for_each([&](const Element& element) {
    if (listpack.count() > 0 && listpack.bytes() + element.text.size() > kPartBytes) add_part();
    listpack.Add(element.text);
  });
  add_part();
  std::string out(1, static_cast<char>(kTypeListListpacks));
  PutLength(&out, count);
  out.append(parts);
  PutFooter(&out);
  return out;
}

bool VerifyDump(std::string_view payload) {
  if (payload.size() < kFooterBytes) return false;
  std::string_view footer = payload.substr(payload.size() - kFooterBytes);
  uint16_t version = 0;
  uint64_t checksum = 0;
  if (!GetFixed(&footer, &version) || !GetFixed(&footer, &checksum)) return false;
  return version <= kVersionMax && checksum == Crc64Jones(payload.substr(0, payload.size() - 8));
}

uint64_t DumpedBytesMax(std::string_view payload) {
  constexpr uint64_t kOverhead = 96;  // of a field or a value
  uint64_t bytes = kOverhead;
  if (payload.empty()) return bytes;
  const auto type = static_cast<uint8_t>(payload.front());
  payload.remove_prefix(1);
  uint64_t count = 1;
  const bool is_stream = type == kTypeStreamListpacks || type == kTypeStreamListpacks2 ||
                         type == kTypeStreamListpacks3;
  const bool is_packed = type == kTypeHashListpack || type == kTypeZsetListpack ||
                         type == kTypeSetListpack || type == kTypeHashZiplist ||
                         type == kTypeZsetZiplist || type == kTypeHashZipmap ||
                         type == kTypeSetInts;
  const bool has_members = type == kTypeHash || type == kTypeSet || type == kTypeZset ||
                           type == kTypeZsetText || type == kTypeList ||
                           type == kTypeListZiplists || type == kTypeListListpacks || is_stream;
  // A stream has two strings for each leaf, and consumer groups behind them.
  if (has_members && GetPlainLength(&payload, &count)) {
    count *= type == kTypeHash || is_stream ? 2 : 1;
  }
  for (uint64_t size = 0; count > 0; --count) {
    uint64_t kind = 0;
    if (type == kTypeListListpacks && !GetPlainLength(&payload, &kind)) break;
    if (!SkipString(&payload, &size)) break;
    bytes += size + kOverhead;
    if (type == kTypeZset) payload.remove_prefix(std::min(payload.size(), sizeof(double)));
    if (type == kTypeZsetText) SkipTextScore(&payload);
    // Two bytes an element, at least.
    if (is_packed) bytes += size / 2 * kOverhead;
  }
  if (is_stream) bytes += payload.size() * kGroupGrowthMax;
  return bytes;
}

bool DecodeDump(std::string_view payload, DumpedValue* value) {
  std::string_view in = payload.substr(0, payload.size() - kFooterBytes);
  uint8_t type = 0;
  if (!GetBigEndian(&in, &type)) return false;
  switch (type) {
    case kTypeString:
      value->type = Type::kString;
      return GetString(&in, &value->string);
    case kTypeList:
    case kTypeListZiplist:
    case kTypeListZiplists:
    case kTypeListListpacks:
      value->type = Type::kList;
      return GetListParts(type, &in, value);
    case kTypeSet:
      value->type = Type::kSet;
      return GetMembers(&in, value) && FieldsAreValid(*value);
    case kTypeSetInts:
      value->type = Type::kSet;
      return GetSetInts(&in, value) && FieldsAreValid(*value);
    case kTypeSetListpack:
      value->type = Type::kSet;
      return GetPackedMembers(type, &in, value) && FieldsAreValid(*value);
    case kTypeZset:
      value->type = Type::kZset;
      return GetScores(&in, value) && FieldsAreValid(*value);
    case kTypeZsetText:
      value->type = Type::kZset;
      return GetTextScores(&in, value) && FieldsAreValid(*value);
    case kTypeZsetListpack:
    case kTypeZsetZiplist:
      value->type = Type::kZset;
      return GetPackedScores(type, &in, value) && FieldsAreValid(*value);
    case kTypeHash:
      value->type = Type::kHash;
      return GetPairs(&in, value) && FieldsAreValid(*value);
    case kTypeHashListpack:
    case kTypeHashZiplist:
      value->type = Type::kHash;
      return GetPackedPairs(type, &in, value) && FieldsAreValid(*value);
    case kTypeHashZipmap:
      value->type = Type::kHash;
      return GetZipmap(&in, value) && FieldsAreValid(*value);
    case kTypeStreamListpacks:
    case kTypeStreamListpacks2:
    case kTypeStreamListpacks3:
      value->type = Type::kStream;
      return DecodeStreamDump(type, in, &value->stream);
    default:
      return false;
  }
}

}  // namespace kiwi::commands
