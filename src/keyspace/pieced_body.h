// A PiecedBody is divided into pieces, each of which can be frozen before it changes. That lets a
// BodyCursor see the value as of one moment while it locks only a few pieces at a time.
#pragma once

#include <cstddef>
#include <memory>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/body.h"

namespace kiwi::keyspace {

class BodyCursor;

// A point-in-time image of a piece, safe to read without a lock.
class PieceImage {
 public:
  virtual ~PieceImage() = default;
  // Passes the bytes to `emit` in order, in any number of parts.
  virtual void Emit(FunctionRef<void(std::string_view)> emit) const = 0;
};

class PiecedBody : public Body {
 public:
  using Body::Body;

  virtual size_t piece_count() const = 0;
  virtual std::unique_ptr<PieceImage> Freeze(size_t piece) const = 0;

 protected:
  // Call before a piece is changed or removed, with the stripe held exclusively.
  void PieceChanging(size_t piece) {
    if (cursors_ != nullptr) [[unlikely]]
      NotifyCursors(piece);
  }

 private:
  friend class BodyCursor;
  void NotifyCursors(size_t piece);
  BodyCursor* cursors_ = nullptr;  // Changing it requires the stripe (shared) and Impl::cursors_mu.
};

}  // namespace kiwi::keyspace
