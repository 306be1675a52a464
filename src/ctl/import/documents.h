// Converts and compares JSON documents. Redis 8.8 and later store them as CBOR, which RESTORE
// refuses, so the import converts them to text.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace kiwi::ctl {

// If the RDB encoding `body` holds a document that json::TextOfCbor accepts, returns the encoding
// with text. Otherwise returns nullopt.
std::optional<std::string> ConvertDocument(std::string_view body);
// Does the same for a DUMP payload, in place.
void ConvertDocumentPayload(std::string* payload);

// Returns a packed document with the members of all objects sorted, because servers differ in the
// order that they keep.
std::string CanonicalDocument(std::string_view packed);

}  // namespace kiwi::ctl
