// The payload of DUMP or FUNCTION DUMP is a body, followed by a footer with a version and a CRC-64.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace kiwi::rdb {

// Returns `body` followed by its footer. The version is kVersion, unless the type code needs a newer one.
std::string SealPayload(std::string body);
// Returns a view of the body, or nullopt if the version is too new or the checksum is wrong.
std::optional<std::string_view> OpenPayload(std::string_view payload);
// Returns the version that a server must know to restore a payload, which OpenPayload has accepted.
uint16_t PayloadVersion(std::string_view payload);

}  // namespace kiwi::rdb
