#include "keyspace/body_cursor.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "keyspace/impl.h"
#include "keyspace/starvation_guard.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kPiecesOfFields = 64;  // pieces read per lock acquisition

}  // namespace

void PiecedBody::NotifyCursors(size_t piece) {
  std::shared_ptr<PieceImage> image;
  for (BodyCursor* cursor = cursors_; cursor != nullptr; cursor = cursor->next_cursor_) {
    cursor->PieceChanging(piece, &image);
  }
}

BodyCursor::BodyCursor(Keyspace& keyspace, PiecedBody& body, size_t begin, size_t end)
    : keyspace_(keyspace),
      body_(body),
      next_(begin),
      end_(std::min(end, body.piece_count())),
      link_(&body.cursors_) {
  body_.Ref();
  MutexLock lock(keyspace_.impl().cursors_mu);
  next_cursor_ = std::exchange(body.cursors_, this);
  if (next_cursor_ != nullptr) next_cursor_->link_ = &next_cursor_;
}

BodyCursor::~BodyCursor() {
  Keyspace::Impl& impl = keyspace_.impl();
  Held([&] {
    MutexLock lock(impl.cursors_mu);
    *link_ = next_cursor_;
    if (next_cursor_ != nullptr) next_cursor_->link_ = link_;
  });
  // If the key was deleted or overwritten, this cursor may hold the last reference to the body. In
  // that case, free the body in the background.
  if (body_.Unref()) impl.lazy_free.Discard(std::shared_ptr<Body>(&body_));
}

void BodyCursor::Held(FunctionRef<void()> run) {
  for (bool done = false; !done;) {
    const int home = body_.home();
    const StripeLock lock = StarvationGuard::LockShared(keyspace_, home);
    done = body_.home() == home;
    if (done) run();
  }
}

void BodyCursor::PieceChanging(size_t piece, std::shared_ptr<PieceImage>* image) {
  if (piece < next_ || piece >= end_ || kept_.contains(piece)) return;
  if (*image == nullptr) *image = body_.Freeze(piece);
  kept_.emplace(piece, *image);
}

bool BodyCursor::Pass(size_t count,
                      FunctionRef<void(size_t piece, std::shared_ptr<PieceImage> kept)> visit) {
  bool any = false;
  keyspace_.BetweenHolds();
  Held([&] {
    for (; next_ < end_ && count > 0; ++next_, --count, any = true) {
      const auto kept = kept_.extract(next_);
      visit(next_, kept.empty() ? nullptr : std::move(kept.mapped()));
    }
  });
  return any;
}

BlobCursor::BlobCursor(Keyspace& keyspace, Blob& blob, size_t offset, size_t size)
    : BodyCursor(keyspace, blob, offset / Blob::kPieceBytes,
                 (offset + size + Blob::kPieceBytes - 1) / Blob::kPieceBytes),
      offset_(offset),
      last_(offset + size) {
  KIWI_CHECK(last_ <= blob.size(), "bytes that the blob has");
}

bool BlobCursor::Next(std::string* out) {
  size_t begin = 0;
  std::shared_ptr<PieceImage> image;
  const auto part = [&](std::string_view piece) {
    const size_t from = std::max(offset_, begin) - begin;
    return piece.substr(from, std::min(last_ - begin, piece.size()) - from);
  };
  const bool any = Pass(1, [&](size_t piece, std::shared_ptr<PieceImage> kept) {
    begin = piece * Blob::kPieceBytes;
    image = std::move(kept);
    const auto& blob = static_cast<const Blob&>(body());
    if (image == nullptr) out->append(part(blob.bytes().substr(begin, Blob::kPieceBytes)));
  });
  // BytesImage emits the whole piece in one call, which `part` relies on.
  if (image != nullptr) image->Emit([&](std::string_view piece) { out->append(part(piece)); });
  return any;
}

TableCursor::TableCursor(Keyspace& keyspace, HashTable& table, size_t begin, size_t end)
    : BodyCursor(keyspace, table, begin / HashTable::kPieceFields,
                 (end + HashTable::kPieceFields - 1) / HashTable::kPieceFields) {}

bool TableCursor::Next(std::vector<std::shared_ptr<FieldsImage>>* images) {
  images->clear();
  return Pass(kPiecesOfFields, [&](size_t piece, std::shared_ptr<PieceImage> kept) {
    if (kept == nullptr) kept = body().Freeze(piece);
    images->push_back(std::static_pointer_cast<FieldsImage>(std::move(kept)));
  });
}

}  // namespace kiwi::keyspace
