// A key with its value: one allocation that holds a header, the expiry time if there is one, the
// key's bytes and, for small values, the value's bytes.
#pragma once

#include <atomic>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "keyspace/access.h"
#include "keyspace/types/all_types.h"

namespace kiwi::keyspace {

class Body;
class FieldExpiries;
struct Stub;

enum class Type : uint8_t {
#define KIWI_ROW(name) k##name,
  KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW
};

// Returns the name that the TYPE command reports, such as "string" or "hash".
std::string_view TypeName(Type type);

inline constexpr int64_t kNoExpiry = -1;

// Returns true if `at_ms`, which may be kNoExpiry, is at or before `now_ms`.
constexpr bool HasPassed(int64_t at_ms, int64_t now_ms) {
  return at_ms != kNoExpiry && at_ms <= now_ms;
}

// A key and its value. Read-only outside keyspace/. A pointer to an Object is valid only while the
// key's stripe is locked, and only until the key's next change, which may move the object.
//
// With tiering, an object may be a stub, whose value is on disk (tier/stub.h). That changes no
// result, but value() and body() may then wait for the disk.
class Object {
 public:
  Object(const Object&) = delete;
  Object& operator=(const Object&) = delete;

  Type type() const { return static_cast<Type>(type_encoding_ & 0x0f); }
  // Returns the name for OBJECT ENCODING, such as int, embstr, listpack or quicklist.
  std::string_view encoding_name() const;
  std::string_view key() const { return {data() + KeyOffset(), key_size()}; }
  bool has_expiry() const { return (flags_ & kExpiryFlag) != 0; }
  int64_t expire_at_ms() const {  // kNoExpiry if none
    if (!has_expiry()) return kNoExpiry;
    int64_t at;
    std::memcpy(&at, data(), sizeof(at));
    return at;
  }
  // Returns true for a hash in which a field has a time to live.
  bool has_expiring_fields() const { return (flags_ & kExpiringFieldsFlag) != 0; }
  // Returns true if the key or one of its fields has a time to live.
  bool may_expire() const { return (flags_ & (kExpiryFlag | kExpiringFieldsFlag)) != 0; }
  // Returns when the key ceases to exist: when it expires itself, or when the last of its fields
  // does. Returns kNoExpiry if that never happens.
  int64_t ends_at_ms() const { return has_expiring_fields() ? EndOfHashMs() : expire_at_ms(); }
  // Returns the earliest expiry time of the key and its fields, or kNoExpiry.
  int64_t due_at_ms() const { return has_expiring_fields() ? DueOfHashMs() : expire_at_ms(); }
  bool ExpiredAt(int64_t now_ms) const { return may_expire() && HasPassed(ends_at_ms(), now_ms); }
  size_t memory_bytes() const;  // including the body, and as if the value were resident
  bool cold() const { return (flags_ & kColdFlag) != 0; }  // true for a stub
  Access access() const { return Access::FromBits(access_.load(std::memory_order_relaxed)); }

  // --- for keyspace/ only ---

  // A key above this size is huge: copying or hashing it costs far more than an element's price.
  static constexpr size_t kUsualKeyMax = 8 << 10;

  // Prefetches the first two cache lines, which hold a short key with a short value.
  void Prefetch() const {
    __builtin_prefetch(this);
    __builtin_prefetch(reinterpret_cast<const char*>(this) + 64);
  }

  // All properties of an object except for its key and value.
  struct Shape {
    Type type = Type::kString;
    uint8_t encoding = 0;   // numbered per type, below 16
    bool raw = false;       // OBJECT ENCODING reports "raw" for this short string, as after APPEND.
    bool has_body = false;  // the value is stored outside the object
    bool has_expiring_fields = false;  // set_body derives this from the body
    int64_t expire_at_ms = kNoExpiry;
    Access access;
  };

  // Allocates an object and copies the key into it. The caller must fill in the value.
  static Object* New(const Shape& shape, std::string_view key, size_t value_size);
  // Returns a stub for `object`, whose value the row holds. Its key must not be huge.
  static Object* NewStub(const Object& object, uint64_t row, size_t row_bytes);
  static void Free(Object* object);  // does not free own_body()
  // Returns the size that New would allocate.
  static size_t SizeFor(const Shape& shape, size_t key_size, size_t value_size);

  // Changes the shape and value size in place. Returns false, and changes nothing, if that would
  // need a different allocation size class or would shift the key's bytes within the object.
  bool ReuseAs(const Shape& shape, size_t value_size);

  Shape shape() const {
    return {type(), encoding(), raw(), has_body(), has_expiring_fields(), expire_at_ms(), access()};
  }
  uint8_t encoding() const { return type_encoding_ >> 4; }
  bool raw() const { return (flags_ & kRawFlag) != 0; }
  void set_raw() { flags_ |= kRawFlag; }
  std::string_view value() const {
    const Object& holder = Resident();
    return {holder.data() + holder.ValueOffset(), holder.value_size_};
  }
  char* mutable_value() { return data() + ValueOffset(); }
  bool has_body() const { return (flags_ & kBodyFlag) != 0; }
  Body* body() const;      // null for an inline value
  Body* own_body() const;  // null for a stub too, so it never loads
  void set_body(Body* body);
  // Returns null unless has_expiring_fields().
  const FieldExpiries* field_expiries() const {
    return has_expiring_fields() ? ExpiriesOfBody() : nullptr;
  }
  size_t node_bytes() const;  // the object's own allocation, without its body
  // Return Hash64(key(), seed) and KeySlot(key()). A huge key remembers both, because commands that
  // do not name it may ask for them any number of times. `seed` must be that of the keyspace.
  uint64_t KeyHash(uint64_t seed) const;
  uint16_t Slot() const;
  Stub& stub() const;  // Requires cold().
  // Returns this object, or else the copy that holds a stub's value.
  const Object& Resident() const {
    if (cold()) [[unlikely]]
      return Loaded();
    return *this;
  }
  void NoteAccess(Access access) const {
    if (access_.load(std::memory_order_relaxed) != access.bits()) {
      access_.store(access.bits(), std::memory_order_relaxed);
    }
  }

 private:
  static constexpr uint8_t kExpiryFlag = 1;
  static constexpr uint8_t kRawFlag = 2;
  static constexpr uint8_t kLongKeyFlag = 4;  // a 4-byte length precedes the key
  static constexpr uint8_t kBodyFlag = 8;
  static constexpr uint8_t kExpiringFieldsFlag = 16;
  static constexpr uint8_t kColdFlag = 32;

  Object(const Shape& shape, size_t key_size, size_t value_size);
  static uint8_t FlagsFor(const Shape& shape, size_t key_size);
  static size_t KeyOffsetFor(uint8_t flags) {
    return ((flags & kExpiryFlag) ? 8u : 0u) + ((flags & kLongKeyFlag) ? 4u : 0u);
  }

  const Object& Loaded() const;
  void ReleaseStub();  // Frees the row and the attached copy.
  const FieldExpiries* ExpiriesOfBody() const;
  // Returns the end of the allocation, where a huge key keeps its KeyMemo.
  char* End() const;
  int64_t EndOfHashMs() const;
  int64_t DueOfHashMs() const;

  size_t KeyOffset() const { return KeyOffsetFor(flags_); }
  size_t ValueOffset() const { return KeyOffset() + key_size(); }
  size_t key_size() const {
    if ((flags_ & kLongKeyFlag) == 0) return key_size_;
    uint32_t size;
    std::memcpy(&size, data() + KeyOffset() - sizeof(size), sizeof(size));
    return size;
  }
  const char* data() const { return reinterpret_cast<const char*>(this) + sizeof(Object); }
  char* data() { return reinterpret_cast<char*>(this) + sizeof(Object); }

  uint8_t type_encoding_;
  uint8_t flags_;
  uint16_t key_size_;
  uint32_t value_size_;
  mutable std::atomic<uint32_t> access_;
};

static_assert(sizeof(Object) == 12);

}  // namespace kiwi::keyspace
