// Cursors over one large value as it is at one moment, which hold its stripe's lock for a few pieces at
// a time.
//
// While a cursor is registered with a body, it is told before a piece changes or goes, and keeps an
// image of one that it has not come to: of each at most once, so that what it keeps is no larger
// than the value was. A body that is deleted or replaced stays with the cursor, and nobody changes it
// any more. A body that moves to another key (RENAME) may change its stripe: the cursor follows.
#pragma once

#include <cstddef>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/blob.h"
#include "keyspace/keyspace.h"
#include "keyspace/pieced_body.h"
#include "keyspace/types/hash_table.h"

namespace kiwi::keyspace {

// Used by one thread, which holds no stripe save where it is made.
class BodyCursor {
 public:
  // Walks the pieces [begin, end), or fewer if the body ends before. The caller holds the body's stripe during this
  // call. The keyspace outlives the cursor.
  BodyCursor(Keyspace& keyspace, PiecedBody& body, size_t begin, size_t end);
  ~BodyCursor();  // takes the body's stripe, shared, for an instant
  BodyCursor(const BodyCursor&) = delete;
  BodyCursor& operator=(const BodyCursor&) = delete;

  // The applier, before the change, with the body's stripe held exclusively.
  void PieceChanging(size_t piece);

 protected:
  // Passes the next pieces, `count` at most: visit is called with the lock held, and with the image
  // that was kept of the piece, or null if it is unchanged. False: there are no more.
  bool Pass(size_t count, FunctionRef<void(size_t piece, std::unique_ptr<PieceImage> kept)> visit);
  const PiecedBody& body() const { return body_; }

 private:
  friend class PiecedBody;
  // Runs it with the body's stripe held.
  void Held(FunctionRef<void()> run);

  Keyspace& keyspace_;
  PiecedBody& body_;  // a reference of it is held
  // Guarded by the lock of the body's stripe, as is the list that they hang on.
  size_t next_;
  const size_t end_;
  std::map<size_t, std::unique_ptr<PieceImage>> kept_;  // from next_ on
  BodyCursor* next_cursor_;                             // of the same body
};

// Bytes of a blob.
class BlobCursor final : public BodyCursor {
 public:
  BlobCursor(Keyspace& keyspace, Blob& blob, size_t offset, size_t size);
  // Appends the next bytes, up to a piece. False: there are no more.
  bool Next(std::string* out);

 private:
  const size_t offset_;
  const size_t last_;  // one behind the last byte
};

// Fields of a table, by their positions.
class TableCursor final : public BodyCursor {
 public:
  TableCursor(Keyspace& keyspace, HashTable& table, size_t begin, size_t end);
  // Replaces *images by the next pieces, up to 4096 fields. False: there are no more.
  bool Next(std::vector<std::unique_ptr<FieldsImage>>* images);
};

}  // namespace kiwi::keyspace
