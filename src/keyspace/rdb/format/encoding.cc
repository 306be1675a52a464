#include "keyspace/rdb/format/encoding.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"
#include "base/lzf.h"
#include "base/numbers.h"
#include "keyspace/rdb/format/codes.h"

namespace kiwi::rdb {

// --- reading ---

struct Input::StringHeader {
  uint64_t stored_bytes = 0;   // bytes after the header
  uint64_t decoded_bytes = 0;  // for an integer, an upper bound
  bool compressed = false;
  std::optional<int32_t> integer;
};

bool Input::Fail(const std::string& reason) {
  status_ = {StatusCode::kCorruption, "at byte " + std::to_string(offset()) + ": " + reason};
  return false;
}

bool Input::NextChunk() {
  if (refill_) {
    const Result<std::string_view> chunk = refill_();
    if (!chunk.ok()) {
      status_ = chunk.status();
      return false;
    }
    rest_ = *chunk;
    end_offset_ += rest_.size();
  }
  return !rest_.empty() || Fail("the file ends too early");
}

bool Input::ReadBytes(uint64_t size, std::string* out) {
  while (size > 0) {
    if (rest_.empty() && !NextChunk()) return false;
    const std::string_view bytes = rest_.substr(0, size);
    if (out != nullptr) out->append(bytes);
    rest_.remove_prefix(bytes.size());
    size -= bytes.size();
  }
  return true;
}

bool Input::ReadLength(uint64_t* n) {
  uint8_t first = 0;
  if (!ReadFixed(&first)) return false;
  if (StringCode{first} >= StringCode::kInt8) return Fail("a string stands where a number should");
  return FinishLength(first, n);
}

bool Input::FinishLength(uint8_t first, uint64_t* n) {
  if (first < kLength14) {
    *n = first;
  } else if (first < kLength32) {
    uint8_t low = 0;
    if (!ReadFixed(&low)) return false;
    *n = (uint64_t{first} - kLength14) << 8 | low;
  } else if (first == kLength32) {
    uint32_t n32 = 0;
    if (!ReadBigEndian(&n32)) return false;
    *n = n32;
  } else {
    return first == kLength64 ? ReadBigEndian(n) : Fail("unknown form of a length");
  }
  return true;
}

template <typename Int>
bool Input::ReadIntHeader(StringHeader* header) {
  Int value = 0;
  if (!ReadFixed(&value)) return false;
  header->integer = value;
  header->decoded_bytes = kInt32CharsMax;
  return true;
}

bool Input::ReadStringHeader(StringHeader* header) {
  uint8_t first = 0;
  if (!ReadFixed(&first)) return false;
  switch (StringCode{first}) {
    case StringCode::kInt8:
      return ReadIntHeader<int8_t>(header);
    case StringCode::kInt16:
      return ReadIntHeader<int16_t>(header);
    case StringCode::kInt32:
      return ReadIntHeader<int32_t>(header);
    case StringCode::kLzf:
      header->compressed = true;
      return ReadLength(&header->stored_bytes) && ReadLength(&header->decoded_bytes);
  }
  if (StringCode{first} > StringCode::kLzf) return Fail("unknown form of a string");
  if (!FinishLength(first, &header->stored_bytes)) return false;
  header->decoded_bytes = header->stored_bytes;
  return true;
}

bool Input::ReadString(std::string* out) {
  StringHeader header;
  if (!ReadStringHeader(&header)) return false;
  if (header.integer) {
    *out = std::to_string(*header.integer);
    return true;
  }
  if (std::max(header.stored_bytes, header.decoded_bytes) > kStringBytesMax) {
    return Fail("a string is too long");
  }
  out->clear();
  if (!header.compressed) return ReadBytes(header.stored_bytes, out);

  // A compressed block is copied only if it spans chunks.
  const std::string_view block = rest_.substr(0, header.stored_bytes);
  const bool whole = block.size() == header.stored_bytes;
  std::string joined;
  if (!ReadBytes(header.stored_bytes, whole ? nullptr : &joined)) return false;
  return DecompressLzf(whole ? block : joined, header.decoded_bytes, out) ||
         Fail("a packed string is damaged");
}

uint64_t Input::NextDecompressedBytes() const {
  if (!rest_.starts_with(static_cast<char>(StringCode::kLzf))) return 0;
  uint64_t size = 0;
  Input(rest_).SkipString(&size);
  return size;
}

bool Input::SkipString(uint64_t* size_max) {
  StringHeader header;
  if (!ReadStringHeader(&header) || !ReadBytes(header.stored_bytes, nullptr)) return false;
  if (size_max != nullptr) {
    const uint64_t size = header.decoded_bytes;
    const bool refused = size > kStringBytesMax || size / kLzfGrowthMax > header.stored_bytes;
    *size_max = refused ? 0 : size;
  }
  return true;
}

// --- writing ---

namespace {

template <typename Int>
bool PutIntIfInRange(std::string* out, StringCode code, int64_t value) {
  if (!std::in_range<Int>(value)) return false;
  PutFixed(out, code);
  PutFixed(out, static_cast<Int>(value));
  return true;
}

}  // namespace

void PutLength(std::string* out, uint64_t n) {
  if (n < (1u << 6)) {
    out->push_back(static_cast<char>(n));
  } else if (n < (1u << 14)) {
    PutBigEndian(out, static_cast<uint16_t>(n | (kLength14 << 8)));
  } else if (std::in_range<uint32_t>(n)) {
    out->push_back(static_cast<char>(kLength32));
    PutBigEndian(out, static_cast<uint32_t>(n));
  } else {
    out->push_back(static_cast<char>(kLength64));
    PutBigEndian(out, n);
  }
}

void PutString(std::string* out, std::string_view bytes) {
  if (int64_t value = 0; bytes.size() <= kInt32CharsMax && ParseInt64(bytes, &value)) {
    if (PutIntIfInRange<int8_t>(out, StringCode::kInt8, value)) return;
    if (PutIntIfInRange<int16_t>(out, StringCode::kInt16, value)) return;
    if (PutIntIfInRange<int32_t>(out, StringCode::kInt32, value)) return;
  }
  PutLength(out, bytes.size());
  out->append(bytes);
}

// --- payloads ---

namespace {

constexpr size_t kFooterBytes = sizeof(uint16_t) + sizeof(uint64_t);

uint16_t VersionFor(std::string_view body) {
  TypeCode code{};
  GetFixed(&body, &code);
  if (code == TypeCode::kHashValkeyExpiry) return kValkeyVersion;
  if (code == TypeCode::kStream3) return kStream3Version;
  if (code == TypeCode::kStream5) return kStream5Version;
  const bool expires = code == TypeCode::kHashExpiry || code == TypeCode::kHashListpackExpiry;
  return expires ? kRedisFieldExpiryVersion : kVersion;
}

uint16_t StatedVersion(std::string_view payload) {
  std::string_view footer = payload.substr(payload.size() - kFooterBytes);
  uint16_t version = 0;
  GetFixed(&footer, &version);
  return version;
}

// A new version only adds types. But after kStream3, Redis and Valkey have each numbered their own,
// so a future one of either may reuse a code of the other.
bool KnowsTypeIn(uint16_t version, std::string_view body) {
  if (version <= kNewestRedisVersion || version == kValkeyVersion || body.empty()) return true;
  const TypeCode code{static_cast<uint8_t>(body.front())};
  const bool of_redis = code > TypeCode::kHashValkeyExpiry && code <= TypeCode::kArray;
  return version > kValkeyVersion ? !of_redis : code != TypeCode::kHashValkeyExpiry;
}

}  // namespace

std::string SealPayload(std::string body) {
  PutFixed(&body, VersionFor(body));
  PutFixed(&body, Crc64Jones(body));
  return body;
}

bool IsOfNewerVersion(std::string_view payload) {
  const uint16_t version = StatedVersion(payload);
  return version > kNewestRedisVersion && version != kValkeyVersion;
}

std::optional<std::string_view> OpenPayload(std::string_view payload) {
  if (payload.size() < kFooterBytes) return std::nullopt;
  const std::string_view body = payload.substr(0, payload.size() - kFooterBytes);
  if (!KnowsTypeIn(StatedVersion(payload), body)) return std::nullopt;
  uint64_t checksum = 0;
  std::string_view stored = payload.substr(payload.size() - sizeof(checksum));
  GetFixed(&stored, &checksum);
  payload.remove_suffix(sizeof(checksum));
  if (checksum != Crc64Jones(payload)) return std::nullopt;
  return body;
}

uint16_t PayloadVersion(std::string_view payload) {
  return std::max(StatedVersion(payload), VersionFor(payload));
}

}  // namespace kiwi::rdb
