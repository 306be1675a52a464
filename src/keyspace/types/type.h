// The table of data types. Checkpoints, snapshots, digests, COPY and OBJECT ENCODING use a type
// only through its TypeSpec and its Body. README.md explains how to add a type.
#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/body.h"
#include "keyspace/digest.h"
#include "keyspace/object.h"
#include "keyspace/types/element_cursor.h"

namespace kiwi::keyspace {

struct TypeSpec {
  std::string_view name;  // as TYPE answers
  // Returns the name for OBJECT ENCODING.
  std::string_view (*encoding_name)(const Object& object);
  // Returns true if this encoding is inline and the untrusted bytes are a valid value of it.
  bool (*valid_inside)(uint8_t encoding, std::string_view value);
  // Reads what Body::Save wrote. The caller owns the result. Returns null for an unknown encoding
  // or malformed bytes.
  Body* (*load)(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in);
  // Adds the value, so that equal values have equal digests, whatever their encodings.
  void (*digest)(const Object& object, Digest& digest);
  // Opens a cursor over the elements; null for a type without elements. If `hold` is set and the
  // value can be read without the lock, the cursor is_held.
  ElementCursor (*cursor)(const Object& object, const ElementRange& range,
                          Keyspace* hold) = nullptr;
};

const TypeSpec& RowOf(Type type);
// Looks up an untrusted type number. Returns null if it is unknown.
const TypeSpec* FindType(uint8_t number);

// The rows, each defined with its type: kStringType and so on.
#define KIWI_ROW(name) extern const TypeSpec k##name##Type;
KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW

}  // namespace kiwi::keyspace
