// Copies the indexed values out of a key, so that they can be analysed without a lock.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/value.h"
#include "keyspace/object.h"
#include "search/index/expiries.h"
#include "search/language/schema.h"

namespace kiwi::search {

// A document with more bytes in its key and its indexed values is not indexed.
inline constexpr size_t kIndexedBytesMax = size_t{8} << 20;

// Documents with the same digest have the same values. Clients cannot choose a collision, because
// the hash is keyed anew in each process.
using Digest = std::array<uint64_t, 2>;

struct Document {
  Digest digest() const;
  size_t memory_bytes() const { return sizeof(Document) + key.size() + values.size(); }
  // Visits the values in the order of the schema. A number is a double, a location its latitude and
  // longitude, followed by its text if it is SORTABLE, and a vector its floats.
  void ForEachValue(FunctionRef<void(size_t field, std::string_view value)> visit) const;
  // Visits the document's entries for FieldIndex::originals.
  void ForEachOriginal(FunctionRef<void(size_t field, std::string_view value)> visit) const;

  std::string key;
  uint16_t slot = 0;
  Due due;
  std::string values;  // Encoded.
};

// Returns true if the object has the type and a prefix of the index.
bool IsCovered(const Schema& schema, const keyspace::Object& object);

// Requires IsCovered and the key's stripe lock. Leaves out the fields of a hash that have expired
// at `now_ms`, but does not check whether the key has. Takes a few milliseconds at most. Fails,
// with the text for FT.INFO, if a value does not suit its field or the document is too expensive.
// No later step can fail because of a document.
Result<Document> CopyDocument(const Schema& schema, const keyspace::Object& object, int64_t now_ms);

// Returns a value other than null as RETURN and LOAD show it. With `marks_type`, the text begins
// with kJsonNumber or kJsonText. It is incomplete if the meter runs out.
std::string ReturnedText(json::Value value, bool marks_type, json::Meter& meter);

// Returns Due::at_ms. A document that could not be copied may also change at that time.
int64_t DueMs(const keyspace::Object& object, int64_t now_ms);

}  // namespace kiwi::search
