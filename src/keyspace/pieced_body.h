// Values in pieces of which each can be kept as it is before it changes. So a cursor (body_cursor.h) sees
// the value of one moment and holds the stripe for a few pieces at a time.
#pragma once

#include <cstddef>
#include <memory>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/body.h"

namespace kiwi::keyspace {

class BodyCursor;

// A piece as it was at one moment, safe to read without any lock.
class PieceImage {
 public:
  virtual ~PieceImage() = default;
  // Calls emit with the bytes, in order, in as many parts as it likes.
  virtual void Emit(FunctionRef<void(std::string_view)> emit) const = 0;
};

class PiecedBody : public Body {
 public:
  using Body::Body;

  virtual size_t piece_count() const = 0;
  virtual std::unique_ptr<PieceImage> Freeze(size_t piece) const = 0;

 protected:
  // Before a piece changes or goes. The stripe is held exclusively.
  void PieceChanging(size_t piece) {
    if (cursors_ != nullptr) [[unlikely]]
      NotifyCursors(piece);
  }

 private:
  friend class BodyCursor;
  void NotifyCursors(size_t piece);
  BodyCursor* cursors_ = nullptr;  // changed with the stripe held, shared, and Impl::cursors_mu
};

}  // namespace kiwi::keyspace
