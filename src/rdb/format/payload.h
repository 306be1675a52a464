// Frames the payloads of DUMP and FUNCTION DUMP: a body, then a footer with a version and a CRC-64.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace kiwi::rdb {

// Returns `body` followed by its footer.
std::string SealPayload(std::string body);
// Returns a view of the body, or nullopt if the version is too new or the checksum is wrong.
std::optional<std::string_view> OpenPayload(std::string_view payload);

}  // namespace kiwi::rdb
