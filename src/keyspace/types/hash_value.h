// The hash type. A small hash is packed into one block (encoding "listpack"), and a larger one is a
// HashTable, a dense array of fields with an index ("hashtable"). A hash is also converted to a
// HashTable as soon as a field gets a time to live. The order of fields is replicated state: it is
// the same on every node, and survives a restart.
//
// Objects passed to this API must be of Type::kHash. Changes require the key's stripe lock in
// exclusive mode.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/function_ref.h"
#include "keyspace/body.h"
#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/field_index.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

// The encodings of a hash. The numbers are part of the stored format.
enum HashEncoding : uint8_t {
  kHashPacked = 0,      // an inline PackedHash
  kHashPackedBlob = 1,  // a packed block in a Blob
  kHashTable = 2,       // a HashTable
};

struct HashField {
  std::string_view field;
  std::string_view value;
};

class HashTable;

// Tells HashWriter::Set to keep the field's time to live.
inline constexpr int64_t kKeepExpiry = -2;

// Reads all stored fields of a hash, including expired ones; use LiveHash to hide those. Returned
// views stay valid until the hash is changed.
class HashReader {
 public:
  explicit HashReader(const Object& object);

  size_t size() const;
  std::optional<std::string_view> Get(std::string_view field) const;
  HashField At(size_t i) const;  // i < size(); O(1) when large, O(i) when packed
  void ForEach(FunctionRef<void(HashField)> visit) const;
  const HashTable* table() const;  // null for a packed hash

 private:
  const Object& object_;
};

// Changes the hash at `key`. The first Set creates the key, and removing the last field deletes it.
// The caller has checked that the key is missing or holds a hash. The key keeps its time to live.
// Expired fields count as missing, except in size().
class HashWriter {
 public:
  // Limits of the packed encoding.
  struct PackedLimits {
    size_t fields;
    size_t bytes;  // maximum length of a field or value
  };
  HashWriter(Db& db, std::string_view key);
  // Constructor for sets, which reuse the hash encodings (see set_value.h).
  HashWriter(Db& db, std::string_view key, Type type, const PackedLimits& limits);
  ~HashWriter();
  HashWriter(const HashWriter&) = delete;
  HashWriter& operator=(const HashWriter&) = delete;

  const Object* object() const { return edit_.object(); }  // null if the key is missing
  size_t size() const;
  std::optional<std::string_view> Get(std::string_view field) const;
  // Returns the field's expiry time, kNoExpiry if it has none, or nullopt if the field is missing.
  std::optional<int64_t> GetExpiry(std::string_view field) const;
  // Sets a field, and returns true if it is new. `at_ms` is the field's expiry time, kNoExpiry or
  // kKeepExpiry. If `at_ms` is in the past, the caller must ensure that the hash still has another
  // live field.
  bool Set(std::string_view field, std::string_view value, int64_t at_ms = kNoExpiry);
  // Sets the expiry time of an existing field. `at_ms` must be kNoExpiry or in the future.
  void SetExpiry(std::string_view field, int64_t at_ms);
  bool Delete(std::string_view field);  // true if the field existed
  // Removes up to `count_max` expired fields, the oldest first, and returns their number.
  size_t RemoveExpired(size_t count_max);

 private:
  size_t FindLive(const HashTable& table, std::string_view field) const;
  template <typename Change>
  void ChangeTable(Change change);
  bool SetInTable(HashTable& table, HashField pair, int64_t at_ms);
  bool DeleteInTable(const HashTable& table, std::string_view field);
  void NoteExpired(std::string_view field);
  bool SetPacked(std::string_view field, std::string_view value);
  void SetPackedCount(uint32_t count);
  void ConvertToTable();
  char* Splice(size_t offset, size_t old_size, size_t new_size);

  Edit edit_;
  const Type type_;
  const PackedLimits limits_;
  const int64_t now_ms_;
  ExpiredFields expired_;
};

// TypeSpec functions that hashes and sets share, because they have the same encodings.
bool ValidPackedFields(uint8_t encoding, std::string_view value);
Body* LoadFields(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in);
ElementCursor WalkFields(const Object& object, const ElementRange& range, Keyspace* hold);

// --- the packed form ---
//
// A small hash is one block of bytes. It starts with a 4-byte count, followed by the fields in
// order of insertion. Each entry consists of a varint length, the field, another varint length, and
// the value.

class PackedHash {
 public:
  static constexpr size_t kHeaderBytes = 4;

  // The position of an entry in the block.
  struct Place {
    size_t begin = 0;        // offset of the entry
    size_t value_begin = 0;  // offset of the value's length
    size_t end = 0;
    std::string_view value;
  };

  explicit PackedHash(std::string_view block) : block_(block) {}

  uint32_t size() const {
    uint32_t n = 0;
    std::memcpy(&n, block_.data(), sizeof(n));
    return n;
  }
  std::optional<Place> Find(std::string_view field) const;
  // Stops when `visit` returns false.
  void ForEach(FunctionRef<bool(HashField)> visit) const;
  // Returns true if the block is well-formed. Call it on blocks that were read from disk.
  bool Valid() const;

  static size_t EntryBytes(std::string_view field, std::string_view value) {
    return ValueBytes(field) + ValueBytes(value);
  }
  static size_t ValueBytes(std::string_view value) {
    return VarintLength(value.size()) + value.size();
  }
  static char* Write(char* out, std::string_view s) {
    out = EncodeVarint(out, s.size());
    s.copy(out, s.size());
    return out + s.size();
  }

 private:
  std::string_view block_;
};

// --- live fields ---
//
// LiveHash and LiveFields read a hash as clients see it, without the fields that have expired at
// db.access().expiry_ms(). The key's stripe must be held, and views stay valid until the hash is
// changed. If a field that they read has expired since then, they report the hash to
// AccessContext::due.

// Looks up individual unexpired fields of a hash. The cost does not depend on how many fields have
// expired.
class LiveHash {
 public:
  LiveHash(const Db& db, const Object& object) : db_(db), object_(object) {}

  std::optional<std::string_view> Get(std::string_view field) const {
    return object_.has_expiring_fields() ? GetInTable(field) : HashReader(object_).Get(field);
  }
  // Returns the field's expiry time, kNoExpiry if it has none, or nullopt if the field is missing.
  std::optional<int64_t> GetExpiry(std::string_view field) const;
  // Returns the page of a scan, or nullopt if one call covers the whole hash (see IsWholeScan).
  // Expired fields count towards `count`, but are left out.
  std::optional<ScanPage> Page(uint64_t cursor, size_t count) const;
  // Visits the fields of that page, and returns the next cursor (0 at the end).
  uint64_t Scan(uint64_t cursor, size_t count, FunctionRef<void(HashField)> visit) const;
  // Returns the number of expired fields that are still stored, but at most `count_max`.
  size_t CountExpired(size_t count_max) const;

 private:
  const HashTable& table() const;
  std::optional<std::string_view> GetInTable(std::string_view field) const;
  bool IsLive(size_t position) const;

  const Db& db_;
  const Object& object_;
};

// Gives access by index to the unexpired fields of a hash. Construction takes time linear in the
// number of expired fields.
class LiveFields {
 public:
  LiveFields(const Db& db, const Object& object);

  size_t size() const { return stored_.size() - expired_.size(); }
  HashField At(size_t i) const;  // i < size()
  void ForEach(FunctionRef<void(HashField)> visit) const;

 private:
  const HashReader stored_;
  std::vector<uint32_t> expired_;  // sorted positions of the expired fields
};

}  // namespace kiwi::keyspace
