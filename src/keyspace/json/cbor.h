// Reads CBOR, in which Redis 8.8 and later store documents.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace kiwi::json {

// Returns the JSON text of one CBOR item (RFC 8949), which may contain little-endian typed arrays
// (RFC 8746). Returns nullopt if the item is malformed, has a part without a length or without an
// equivalent in JSON, or exceeds the limits of a document.
std::optional<std::string> TextOfCbor(std::string_view cbor);

}  // namespace kiwi::json
