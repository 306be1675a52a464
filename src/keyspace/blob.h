// A Blob is a long byte string that is stored outside its Object. It holds a string value, or a
// packed collection that is too large to be stored inline.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>

#include "base/splices.h"
#include "keyspace/body.h"

namespace kiwi::keyspace {

class Blob : public PiecedBody {
 public:
  static constexpr size_t kPieceBytes = 256 * 1024;

  using PiecedBody::PiecedBody;
  ~Blob() override;
  // Returns a blob that refers to `shared` instead of copying it, and so is always pinned. It
  // reports the memory that a copy would take.
  static Blob* Borrow(int home, SharedBytes shared);

  std::string_view bytes() const { return {data_, size_}; }
  size_t size() const final { return size_; }

  // Keeps bytes() valid and unchanged until the result is released, which any thread may do without
  // a lock. The caller must hold the blob's stripe lock, in shared or exclusive mode.
  std::shared_ptr<const void> Pin();
  // A pinned blob must not be changed; a writer replaces it with a clone. Only strings are pinned.
  bool pinned() const { return pins_.load(std::memory_order_acquire) != 0; }

  // Resizes the blob, keeping existing bytes; new ones are undefined. The capacity becomes the size
  // class of `size`. The classes are geometric, so growth is amortised O(1).
  void Resize(size_t size);
  // Works like Resize, but keeps the capacity, which must suffice.
  void ResizeInPlace(size_t size);
  // Call before changing [offset, offset + size). The range may extend past the end.
  void WillChange(size_t offset, size_t size);
  char* mutable_data() {
    memo_.store(kNoMemo, std::memory_order_relaxed);
    return data_;
  }
  // Returns compute(bytes()), and caches the result until the bytes change. Used only for the
  // cardinality of a HyperLogLog. The caller must hold the blob's stripe lock, in shared or
  // exclusive mode.
  std::optional<int64_t> Memoize(
      FunctionRef<std::optional<int64_t>(std::string_view)> compute) const;

  size_t memory_bytes() const override;
  size_t allocation_count() const override { return 1; }
  Body* Clone(int home) const override;
  void Defrag(Mover& mover) override;
  void Save(ValueSink& out) const override { out.AppendString(bytes()); }
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
  // Returns null if the input is malformed or `valid` rejects the bytes.
  static Blob* Load(int home, ValueSource& in, FunctionRef<bool(std::string_view)> valid);

  size_t piece_count() const override { return size_ == 0 ? 1 : (size_ - 1) / kPieceBytes + 1; }
  std::unique_ptr<PieceImage> Freeze(size_t piece) const override;

 private:
  class Borrowed;
  static constexpr int64_t kNoMemo = -1;

  mutable std::atomic<int64_t> memo_{kNoMemo};
  char* data_ = nullptr;
  size_t size_ = 0;
  size_t capacity_ = 0;
  std::atomic<uint32_t> pins_{0};
};

}  // namespace kiwi::keyspace
