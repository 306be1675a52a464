// The string type. Integers are stored as numbers, short strings inline, and long ones in a Blob.
//
// Objects passed to this API must be of Type::kString. Changes require the key's stripe lock in
// exclusive mode.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// The encodings of a string. The numbers are part of the stored format.
enum StringEncoding : uint8_t {
  kStringInt = 0,     // 8 bytes, a signed integer
  kStringInline = 1,  // the string's bytes, stored in the object
  kStringBlob = 2,    // a Blob, stored outside the object
};

// Holds the digits of a string that is stored as an integer.
struct StringScratch {
  char digits[24];
};

// Returns the string's bytes. The view is valid as long as `object` and `scratch` are.
std::string_view StringBytes(const Object& object, StringScratch& scratch);
size_t StringLength(const Object& object);
// Keeps the view of StringBytes valid and unchanged until the result is released, whatever happens
// to the key. The next change in place then copies the whole string. So this returns null for a
// string above kMaxBytesAtOnce, and for one that is not stored in a Blob.
std::shared_ptr<const void> PinString(const Object& object);
// Returns the value if it is a canonical 64-bit integer (see ParseInt64).
std::optional<int64_t> StringAsInt(const Object& object);

// These set the key, replacing a value of any type. kNoExpiry means no time to live.
void StringSet(Db& db, std::string_view key, std::string_view value, int64_t expire_at_ms);
void StringSetInt(Db& db, std::string_view key, int64_t value, int64_t expire_at_ms);
// StringAppend and StringSetRange return the new length. They create a missing key, and keep the
// time to live of an existing one.
size_t StringAppend(Db& db, std::string_view key, std::string_view bytes);
// Writes `bytes` at `offset`. If the string is shorter than `offset`, it is first padded with zero
// bytes.
size_t StringSetRange(Db& db, std::string_view key, size_t offset, std::string_view bytes);
// Returns a writable pointer to the bytes [offset, offset + size), valid until the next operation
// on the key. If the string is too short or the key is missing, the value is first padded with
// zeros.
char* StringOpen(Db& db, std::string_view key, size_t offset, size_t size);
// Sets the key to `size` bytes that `fill` writes. `fill` may read the old value.
void StringBuild(Db& db, std::string_view key, size_t size, int64_t expire_at_ms,
                 FunctionRef<void(char*)> fill);

}  // namespace kiwi::keyspace
