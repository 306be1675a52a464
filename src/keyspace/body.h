// A Body is a value that is stored outside its Object, because it is large or is updated piecemeal.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

class FieldExpiries;
class Keyspace;
class Mover;

// A point-in-time image of a value.
class ValueImage {
 public:
  virtual ~ValueImage() = default;
  // Writes what Body::Save would have written when the image was taken. The caller must not hold
  // any stripe lock, because this method may briefly lock the value's stripe.
  virtual void Save(ValueSink& out) = 0;
};

// The base class of all values stored outside their Object. A body is reference counted: the object
// holds one reference, and checkpoints and cursors may hold more. It is changed only through its
// object, under the stripe's exclusive lock.
class Body {
 public:
  explicit Body(int home) : home_(static_cast<uint8_t>(home)) {}
  virtual ~Body() = default;
  Body(const Body&) = delete;
  Body& operator=(const Body&) = delete;

  // Returns the stripe whose lock guards the body. The result is stable while the caller holds that
  // lock: RENAME may move the body to another stripe, but must lock both stripes exclusively to do
  // so.
  int home() const { return home_.load(std::memory_order_acquire); }
  void set_home(int stripe) {
    home_.store(static_cast<uint8_t>(stripe), std::memory_order_release);
  }

  virtual size_t memory_bytes() const = 0;
  // Returns the number of elements, or of bytes for a Blob. The result is equal on all nodes.
  virtual size_t size() const = 0;
  // Returns the approximate number of allocations, which decides whether the body is freed in the
  // background.
  virtual size_t allocation_count() const = 0;
  virtual Body* Clone(int home) const = 0;
  // Returns null unless the value is a hash in which a field has a time to live.
  virtual const FieldExpiries* field_expiries() const { return nullptr; }
  // Presents the body's heap blocks to `mover` (mover.h). The caller must hold the stripe lock
  // exclusively, and there must be no other reference to the body. May change memory_bytes().
  virtual void Defrag(Mover& /*mover*/) {}

  // Looking up an element takes several dependent cache misses, so call Prefetch once for each step
  // in [0, kPrefetchSteps). Each step loads the memory that the next one reads, and the last loads
  // the element. `element_hash` is seeded with the keyspace's seed.
  static constexpr int kPrefetchSteps = 3;
  virtual void Prefetch(uint64_t /*element_hash*/, int /*step*/) const {}

  // --- checkpoints; the stripe is held, at least shared ---

  // Serialises the value in the format that TypeSpec::load (types/type.h) reads.
  virtual void Save(ValueSink& out) const = 0;
  // Returns a point-in-time image that can be saved later, without the stripe lock. The keyspace
  // must outlive the image.
  virtual std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) = 0;

  bool shared() const { return refs_.load(std::memory_order_acquire) != 1; }
  void Ref() { refs_.fetch_add(1, std::memory_order_relaxed); }
  // Drops one reference. Returns true if it was the last, in which case the caller must delete the
  // body.
  [[nodiscard]] bool Unref() { return refs_.fetch_sub(1, std::memory_order_acq_rel) == 1; }

 private:
  std::atomic<uint32_t> refs_{1};
  std::atomic<uint8_t> home_;
};

struct BodyUnref {
  void operator()(Body* body) const {
    if (body->Unref()) delete body;
  }
};
using BodyRef = std::unique_ptr<Body, BodyUnref>;

// --- bodies in pieces ---
//
// A PiecedBody is divided into pieces, each of which can be frozen before it changes. That lets a
// BodyCursor see the value as of one moment while it locks only a few pieces at a time.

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
  // Call before a piece is changed or removed, with the stripe lock held exclusively.
  void PieceChanging(size_t piece) {
    if (cursors_ != nullptr) [[unlikely]]
      NotifyCursors(piece);
  }

 private:
  friend class BodyCursor;
  void NotifyCursors(size_t piece);
  // Linked list of open cursors. Changing it requires the body's stripe lock (shared) and
  // Impl::cursors_mu.
  BodyCursor* cursors_ = nullptr;
};

}  // namespace kiwi::keyspace
