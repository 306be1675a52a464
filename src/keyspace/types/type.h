// The table of data types. Checkpoints, snapshots, digests, COPY and OBJECT ENCODING use a type only through its
// row here, and through the Body of values that lie beside their objects. README.md explains how to add a type.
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
  // Returns true if values of this encoding lie inside their object, and these bytes are a valid one. The bytes
  // come from a disk or another node.
  bool (*valid_inside)(uint8_t encoding, std::string_view value);
  // Reads what Body::Save has written; the caller owns it. Null: there is no such encoding, or the
  // bytes are malformed.
  Body* (*load)(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in);
  // Adds the value, so that equal values have equal digests, whatever their encodings.
  void (*digest)(const Object& object, Digest& digest);
  // Opens a cursor over the elements. Null: values of this type have none. hold: for a value that can be read
  // after the lock is released, the cursor is_held; null: it need not be.
  ElementCursor (*cursor)(const Object& object, const ElementRange& range,
                          Keyspace* hold) = nullptr;
};

const TypeSpec& RowOf(Type type);
// Null: no type has this number, which comes from a disk or another node.
const TypeSpec* FindType(uint8_t number);

// The rows, each defined with its type: kStringType and so on.
#define KIWI_ROW(name) extern const TypeSpec k##name##Type;
KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW

}  // namespace kiwi::keyspace
