// Cursors that read one large value as of one moment, while holding its stripe for only a few
// pieces at a time.
//
// A body notifies its cursors before it changes or removes a piece. A cursor that has not reached
// that piece keeps an image of it, at most once, so its memory is bounded by the original value. If
// the key is deleted or overwritten, the cursor keeps the body alive, and the body no longer
// changes. If RENAME moves the body to another stripe, the cursor follows.
#pragma once

#include <cstddef>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/blob.h"
#include "keyspace/body.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_table.h"

namespace kiwi::keyspace {

// A cursor belongs to one thread. That thread holds the body's stripe while it constructs the
// cursor, and must hold no stripe when it uses or destroys it.
class BodyCursor {
 public:
  // Walks the pieces [begin, end), or fewer if the body ends before. The caller holds the body's
  // stripe during this call. The keyspace outlives the cursor.
  BodyCursor(Keyspace& keyspace, PiecedBody& body, size_t begin, size_t end);
  ~BodyCursor();  // Briefly takes the body's stripe, shared.
  BodyCursor(const BodyCursor&) = delete;
  BodyCursor& operator=(const BodyCursor&) = delete;

  // Called by the applier before the change, with the body's stripe held exclusively.
  void PieceChanging(size_t piece);

 protected:
  // Visits up to `count` more pieces while holding the body's stripe. `kept` is the image that was
  // saved before the piece changed, or null if the piece is unchanged. Returns false if no piece
  // was left to visit.
  bool Pass(size_t count, FunctionRef<void(size_t piece, std::unique_ptr<PieceImage> kept)> visit);
  const PiecedBody& body() const { return body_; }

 private:
  friend class PiecedBody;
  void Held(FunctionRef<void()> run);

  Keyspace& keyspace_;
  PiecedBody& body_;  // The cursor holds a reference.
  // Guarded by the body's stripe, as is the body's list of cursors.
  size_t next_;
  const size_t end_;
  std::map<size_t, std::unique_ptr<PieceImage>> kept_;  // changed pieces, from next_ on
  BodyCursor* next_cursor_;                             // next cursor of the same body
};

// Reads a byte range of a Blob.
class BlobCursor final : public BodyCursor {
 public:
  BlobCursor(Keyspace& keyspace, Blob& blob, size_t offset, size_t size);
  // Appends up to one piece. Returns false at the end.
  bool Next(std::string* out);

 private:
  const size_t offset_;
  const size_t last_;  // exclusive
};

// Reads a range of positions of a HashTable.
class TableCursor final : public BodyCursor {
 public:
  TableCursor(Keyspace& keyspace, HashTable& table, size_t begin, size_t end);
  // Replaces *images with the next pieces, up to 4096 fields. Returns false at the end.
  bool Next(std::vector<std::unique_ptr<FieldsImage>>* images);
};

}  // namespace kiwi::keyspace
