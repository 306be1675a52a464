// What the import knows about JSON documents. Redis 8.8 and later store them as CBOR, which RESTORE
// refuses, so the import converts them to text.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace kiwi::ctl {

// Returns the JSON text of one CBOR item (RFC 8949), which may contain little-endian typed arrays
// (RFC 8746). Returns nullopt if the item is malformed, has a part without a length or without an
// equivalent in JSON, or exceeds the limits of a document.
std::optional<std::string> TextOfCbor(std::string_view cbor);

// If the RDB encoding `body` holds a document that TextOfCbor accepts, returns the encoding with
// text. Otherwise returns nullopt.
std::optional<std::string> ConvertDocument(std::string_view body);
// Does the same for a DUMP payload, in place.
void ConvertDocumentPayload(std::string* payload);

// Returns a packed document with the members of all objects sorted, because servers differ in the
// order that they keep.
std::string CanonicalDocument(std::string_view packed);

}  // namespace kiwi::ctl
