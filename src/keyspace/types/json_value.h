// The JSON type. A document is one packed block (keyspace/json/value.h), which is stored inline or
// in a Blob.
//
// Objects passed to this API must be of Type::kJson. Changes require the key's stripe lock in
// exclusive mode, and keep the key's time to live.
#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/json/patch.h"
#include "keyspace/json/value.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// The encodings of a document. The numbers are part of the stored format.
enum JsonEncoding : uint8_t {
  kJsonInline = 0,
  kJsonBlob = 1,
};

// Returns the document, which is valid as long as `object` is.
json::Value JsonOf(const Object& object);

// Sets the key to the packed document `block`, replacing a value of any type.
void JsonSet(Db& db, std::string_view key, std::string_view block);
// Applies a planned patch of the key's document.
void JsonApply(Db& db, std::string_view key, const json::Patch& patch);

}  // namespace kiwi::keyspace
