// Cursors that read a point-in-time view of one large value, while holding its stripe lock for only
// a few pieces at a time.
//
// A body notifies its cursors before it changes or removes a piece. A cursor that has not reached
// that piece yet saves an image of it. Each piece is saved at most once, so a cursor's memory is
// bounded by the size of the original value. If the key is deleted or overwritten, the cursor keeps
// the body alive, and the body no longer changes. If RENAME moves the body to another stripe, the
// cursor follows.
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

// A cursor belongs to one thread. That thread must hold the body's stripe lock while it constructs
// the cursor, and must hold no stripe lock when it uses or destroys the cursor.
class BodyCursor {
 public:
  // Creates a cursor over the pieces [begin, end), or up to the last piece if the body is shorter.
  // The caller must hold the body's stripe lock. The keyspace must outlive the cursor.
  BodyCursor(Keyspace& keyspace, PiecedBody& body, size_t begin, size_t end);
  ~BodyCursor();  // Briefly locks the body's stripe in shared mode.
  BodyCursor(const BodyCursor&) = delete;
  BodyCursor& operator=(const BodyCursor&) = delete;

  // Called by the applier just before it changes or removes `piece`, with the body's stripe lock
  // held exclusively. The first cursor that needs the piece sets *image, which the others share.
  void PieceChanging(size_t piece, std::shared_ptr<PieceImage>* image);

 protected:
  // Visits up to `count` more pieces while holding the body's stripe. `kept` is the image that was
  // saved before the piece changed, or null if the piece is unchanged. Returns false if no piece
  // was left to visit.
  bool Pass(size_t count, FunctionRef<void(size_t piece, std::shared_ptr<PieceImage> kept)> visit);
  const PiecedBody& body() const { return body_; }

 private:
  friend class PiecedBody;
  void Held(FunctionRef<void()> run);

  Keyspace& keyspace_;
  PiecedBody& body_;  // The cursor owns one count of the body's reference counter.
  // Guarded by the body's stripe lock, as is the body's list of cursors.
  size_t next_;
  const size_t end_;
  // Saved images of the pieces that changed before the cursor reached them.
  std::map<size_t, std::shared_ptr<PieceImage>> kept_;
  BodyCursor* next_cursor_;  // next cursor of the same body
  BodyCursor** link_;        // the pointer to this cursor in that list
};

// Reads a byte range of a Blob.
class BlobCursor final : public BodyCursor {
 public:
  BlobCursor(Keyspace& keyspace, Blob& blob, size_t offset, size_t size);
  // Appends the next part of the range, at most one piece, to *out. Returns false at the end.
  bool Next(std::string* out);

 private:
  const size_t offset_;
  const size_t last_;  // exclusive
};

// Reads the fields of a HashTable at positions [begin, end).
class TableCursor final : public BodyCursor {
 public:
  TableCursor(Keyspace& keyspace, HashTable& table, size_t begin, size_t end);
  // Replaces *images with the next pieces, up to 4096 fields. Returns false at the end.
  bool Next(std::vector<std::shared_ptr<FieldsImage>>* images);
};

}  // namespace kiwi::keyspace
