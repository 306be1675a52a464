// Cursors that read a large string or hash in steps, and see the value as it was when the cursor
// was created. The caller must hold the key's stripe lock while constructing a cursor, and release
// it before using the cursor (see body_cursor.h).
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/body_cursor.h"
#include "keyspace/object.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {

// Reads a range of a string, or of a document's block, that is too long to copy while holding the
// stripe lock.
class StringCursor {
 public:
  // Returns true if a StringCursor can read the value, which must be stored in a Blob.
  static bool Can(const Object& object) { return object.has_body(); }
  StringCursor(Keyspace& keyspace, const Object& object, size_t offset, size_t size)
      : size_(size), cursor_(keyspace, static_cast<Blob&>(*object.body()), offset, size) {}

  size_t size() const { return size_; }
  void AppendTo(std::string* out);
  // Appends the next part of the range, at most one Blob piece, to *out. Returns false at the end.
  bool Next(std::string* out) { return cursor_.Next(out); }

 private:
  const size_t size_;
  BlobCursor cursor_;
};

// Reads the fields at positions [begin, end) of a hash. For a packed hash, it ignores the range and
// reads all fields.
class HashCursor {
 public:
  HashCursor(Keyspace& keyspace, const Object& object, size_t begin, size_t end);
  HashCursor(Keyspace& keyspace, const Object& object)
      : HashCursor(keyspace, object, 0, HashReader(object).size()) {}
  // Skips the fields that have expired at db.access().expiry_ms().
  HashCursor(const Db& db, const Object& object);

  // Returns the number of fields that ForEach visits.
  size_t size() const;
  size_t begin() const { return begin_; }
  void ForEach(FunctionRef<void(HashField)> visit);

 private:
  friend class HashImage;
  std::string TakeBlock();  // packed hashes only
  bool Shows(size_t position) const;

  const size_t begin_;
  const size_t end_;
  std::unique_ptr<TableCursor> table_;
  std::unique_ptr<BlobCursor> blob_;               // the packed block, if it is in a Blob
  std::string block_;                              // the packed block, if it is inline
  std::unique_ptr<const FieldExpiries> expiries_;  // null if no field is skipped
  int64_t now_ms_ = 0;
};

// Returns a reference to the field's node, which stays valid after the stripe lock is released.
// Returns null if the field is missing or the hash is packed.
std::shared_ptr<FieldNode> HoldField(const Object& object, std::string_view field);

// Collects all fields of a HashCursor, for random access.
class HashImage {
 public:
  explicit HashImage(HashCursor& cursor);
  HashImage(const HashImage&) = delete;
  HashImage& operator=(const HashImage&) = delete;

  size_t size() const { return fields_.size(); }
  HashField At(size_t i) const { return fields_[i]; }
  void ForEach(FunctionRef<void(HashField)> visit) const {
    for (const HashField& field : fields_) visit(field);
  }

 private:
  std::string block_;  // The fields point into block_ or images_.
  std::vector<std::shared_ptr<FieldsImage>> images_;
  std::vector<HashField> fields_;
};

}  // namespace kiwi::keyspace
