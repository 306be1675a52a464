#include "rdb/format/payload.h"

#include <algorithm>

#include "base/coding.h"
#include "base/crc64.h"
#include "rdb/format/codes.h"

namespace kiwi::rdb {
namespace {

constexpr size_t kFooterBytes = sizeof(uint16_t) + sizeof(uint64_t);

uint16_t VersionFor(std::string_view body) {
  TypeCode code{};
  GetFixed(&body, &code);
  if (code == TypeCode::kHashValkeyExpiry) return kValkeyVersion;
  if (code == TypeCode::kStream3) return kStream3Version;
  const bool expires = code == TypeCode::kHashExpiry || code == TypeCode::kHashListpackExpiry;
  return expires ? kRedisFieldExpiryVersion : kVersion;
}

uint16_t StatedVersion(std::string_view payload) {
  std::string_view footer = payload.substr(payload.size() - kFooterBytes);
  uint16_t version = 0;
  GetFixed(&footer, &version);
  return version;
}

}  // namespace

std::string SealPayload(std::string body) {
  PutFixed(&body, VersionFor(body));
  PutFixed(&body, Crc64Jones(body));
  return body;
}

std::optional<std::string_view> OpenPayload(std::string_view payload) {
  if (payload.size() < kFooterBytes) return std::nullopt;
  const std::string_view body = payload.substr(0, payload.size() - kFooterBytes);
  const uint16_t version = StatedVersion(payload);
  if (version > kPayloadVersionMax && version != kValkeyVersion) return std::nullopt;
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
