// LiveHash and LiveFields read a hash as clients see it, without the fields that have expired at
// the Db's moment. The key's stripe must be held, and views stay valid until the hash is changed.
// The fields that are read are reported to AccessContext::due.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::keyspace {

// Reads single fields. The cost does not depend on how many have expired.
class LiveHash {
 public:
  LiveHash(const Db& db, const Object& object) : db_(db), object_(object) {}

  std::optional<std::string_view> Get(std::string_view field) const {
    return object_.has_expiring_fields() ? GetInTable(field) : HashReader(object_).Get(field);
  }
  // Returns the field's time or kNoExpiry, and nullopt if the field is missing.
  std::optional<int64_t> GetExpiry(std::string_view field) const;
  // Works like HashReader::Scan. Expired fields use up `count`, too.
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

// Reads all live fields as a list. Construction is linear in the number of expired fields.
class LiveFields {
 public:
  LiveFields(const Db& db, const Object& object);

  size_t size() const { return stored_.size() - expired_.size(); }
  HashField At(size_t i) const;  // i < size()
  void ForEach(FunctionRef<void(HashField)> visit) const;

 private:
  const HashReader stored_;
  std::vector<uint32_t> expired_;  // sorted positions
};

}  // namespace kiwi::keyspace
