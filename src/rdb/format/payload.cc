#include "rdb/format/payload.h"

#include "base/coding.h"
#include "base/crc64.h"
#include "rdb/format/codes.h"

namespace kiwi::rdb {

std::string SealPayload(std::string body) {
  PutFixed(&body, kVersion);
  PutFixed(&body, Crc64Jones(body));
  return body;
}

std::optional<std::string_view> OpenPayload(std::string_view payload) {
  uint16_t version = 0;
  uint64_t checksum = 0;
  constexpr size_t kFooterBytes = sizeof(version) + sizeof(checksum);
  if (payload.size() < kFooterBytes) return std::nullopt;
  const std::string_view body = payload.substr(0, payload.size() - kFooterBytes);
  std::string_view footer = payload.substr(body.size());
  GetFixed(&footer, &version);
  GetFixed(&footer, &checksum);
  payload.remove_suffix(sizeof(checksum));
  if (version > kPayloadVersionMax || checksum != Crc64Jones(payload)) return std::nullopt;
  return body;
}

}  // namespace kiwi::rdb
