// The set type. A set that holds only integers is one sorted block (encoding "intset"). Any other
// set is stored like a hash without values: packed while it is small ("listpack"), and as a table
// otherwise ("hashtable"). The order of members is replicated state.
//
// Objects passed to this API must be of Type::kSet. Changes require the key's stripe lock in
// exclusive mode.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {

// Sets use these encodings in addition to the HashEncoding values. The numbers are part of the
// stored format.
enum SetEncoding : uint8_t {
  kSetInts = 3,      // a block of integers (SortedInts)
  kSetIntsBlob = 4,  // the same block in a Blob
};

// A block of integers in ascending order. Its first byte holds their width: 2, 4 or 8 bytes.
class SortedInts {
 public:
  explicit SortedInts(std::string_view block) : block_(block) {}

  size_t size() const { return (block_.size() - 1) / width(); }
  int64_t At(size_t i) const;
  // Returns the index of the first element >= value, or size().
  size_t LowerBound(int64_t value) const;
  bool Contains(int64_t value) const;
  bool Valid() const;  // Validates an untrusted block.

  // Returns a copy of the block with `value` added. The block must not contain it yet.
  std::string With(int64_t value) const;
  std::string Without(size_t i) const;
  static std::string Of(int64_t value);

 private:
  size_t width() const { return static_cast<uint8_t>(block_[0]); }
  std::string_view block_;
};

// Reads a set. Returned views stay valid until the set is changed. For an intset, however, a view
// is valid only until the next call on this reader.
class SetReader {
 public:
  explicit SetReader(const Object& object);

  size_t size() const;
  bool Contains(std::string_view member) const;
  std::string_view At(size_t i) const;  // i < size()
  void ForEach(FunctionRef<void(std::string_view)> visit) const;
  // Visits some members from `position` (0 at first), and returns the next one (0 at the end). The
  // set must not change between the calls.
  uint64_t VisitSome(uint64_t position, FunctionRef<void(std::string_view)> visit) const;
  // Returns true if the set has a hash encoding, so that HashReader and its cursors can read it.
  bool has_fields() const { return !ints_; }

 private:
  std::string_view Digits(int64_t value) const;

  const HashReader fields_;
  const std::optional<SortedInts> ints_;
  mutable StringScratch scratch_;
};

// Presents a set's members as hash fields with empty values, for code that reads hashes.
struct MembersAsFields {
  const SetReader& set;
  size_t size() const { return set.size(); }
  HashField At(size_t i) const { return {set.At(i), {}}; }
  void ForEach(FunctionRef<void(HashField)> visit) const {
    set.ForEach([&](std::string_view member) { visit({member, {}}); });
  }
};

// Changes the set at `key`. The first Add creates the key, and removing the last member deletes it.
// The caller has checked that the key is missing or holds a set. The key keeps its time to live.
class SetWriter {
 public:
  SetWriter(Db& db, std::string_view key);
  SetWriter(const SetWriter&) = delete;
  SetWriter& operator=(const SetWriter&) = delete;

  // Returns null if the key is missing. The next change may move the object.
  const Object* object() const { return fields_ ? fields_->object() : ints_->object(); }
  size_t size() const;
  bool Add(std::string_view member);     // true if the member is new
  bool Remove(std::string_view member);  // true if the member existed

 private:
  void ConvertToFields();

  Db& db_;
  const std::string_view key_;
  std::optional<Edit> ints_;          // used while the key is missing or holds an intset
  std::optional<HashWriter> fields_;  // used for all other encodings
};

}  // namespace kiwi::keyspace
