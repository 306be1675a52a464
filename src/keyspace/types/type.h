// The table of data types. Checkpoints, snapshots, digests, COPY and OBJECT ENCODING are generic:
// they access a value only through its type's TypeSpec and through Body. README.md explains how to
// add a type.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <functional>
#include <string_view>

#include "base/function_ref.h"
#include "base/hash.h"
#include "keyspace/body.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

// The digest for DEBUG DIGEST. As a sum of hashes, it does not depend on the order of keys and
// members.
class Digest {
 public:
  void Add(std::string_view bytes) {
    for (size_t i = 0; i < lanes_.size(); ++i) lanes_[i] += Hash64(bytes, kSeeds[i]);
  }
  std::array<uint8_t, 20> Bytes() const {
    std::array<uint8_t, 20> bytes;
    std::memcpy(bytes.data(), lanes_.data(), bytes.size());
    return bytes;
  }
  // Returns the full state, for nesting in another digest.
  std::string_view Raw() const {
    return {reinterpret_cast<const char*>(lanes_.data()), sizeof(lanes_)};
  }

 private:
  static constexpr std::array<uint64_t, 3> kSeeds = {0x6b69776931, 0x6b69776932, 0x6b69776933};
  std::array<uint64_t, 3> lanes_{};
};

// --- elements ---
//
// Reads the elements of a list, set, sorted set or hash through one interface, which each TypeSpec
// implements. Commands for a single type use its reader instead, which is faster.

class Keyspace;

struct Element {
  std::string_view text;             // list element, member or field
  std::string_view value = {};       // hashes only
  double score = 0;                  // sorted sets only
  int64_t expire_at_ms = kNoExpiry;  // hashes only; expired fields are visited too
};

// Positions [begin, end) in the value's own order.
struct ElementRange {
  size_t begin = 0;
  size_t end = SIZE_MAX;  // may exceed the size
  bool reverse = false;   // from the last to the first; only for lists and sorted sets
};

struct ElementCursor {
  size_t size = 0;  // number of elements in the whole value
  // Visits the elements of the range. Call it only once. An element's views are valid only during
  // the callback, except that with HoldElements on a sorted set they live as long as the cursor.
  std::function<void(FunctionRef<void(const Element&)>)> for_each;
  bool is_held = false;  // True if the cursor reads a frozen copy, which needs no lock.
  bool has_expiring_fields = false;
};

// Returns a cursor that reads the value in place. The caller must hold the stripe lock, and must
// not change the value, until the visit ends.
ElementCursor WalkElements(const Object& object, const ElementRange& range = {});
// Returns a cursor over a frozen copy of the value. The caller must hold the stripe lock during
// this call, and release it before using the cursor.
ElementCursor HoldElements(Keyspace& keyspace, const Object& object,
                           const ElementRange& range = {});

// --- the table ---

struct TypeSpec {
  std::string_view name;  // the name that TYPE reports
  // Returns the name for OBJECT ENCODING.
  std::string_view (*encoding_name)(const Object& object);
  // Returns true if `encoding` is an inline encoding, and the untrusted bytes in `value` are valid
  // for it.
  bool (*valid_inside)(uint8_t encoding, std::string_view value);
  // Reads what Body::Save wrote. The caller owns the result. Returns null for an unknown encoding
  // or malformed bytes.
  Body* (*load)(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in);
  // Adds the value to `digest`. Equal values must give equal digests, whatever their encodings.
  void (*digest)(const Object& object, Digest& digest);
  // Opens a cursor over the value's elements. This function pointer is null for a type without
  // elements. If `hold` is not null and the encoding can be frozen cheaply, the cursor reads a
  // frozen copy and has is_held set.
  ElementCursor (*cursor)(const Object& object, const ElementRange& range,
                          Keyspace* hold) = nullptr;
};

const TypeSpec& RowOf(Type type);
// Looks up an untrusted type number. Returns null if it is unknown.
const TypeSpec* FindType(uint8_t number);

// Declares each type's TypeSpec (kStringType and so on), which is defined in that type's source
// file.
#define KIWI_ROW(name) extern const TypeSpec k##name##Type;
KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW

}  // namespace kiwi::keyspace
