// A copy-on-write value. A checkpoint or a long read can freeze it by copying a pointer.
#pragma once

#include <atomic>
#include <cstdint>
#include <utility>

#include "keyspace/mover.h"

namespace kiwi::keyspace {

// Thread safety is as for std::shared_ptr: different threads may use different Cow objects that
// share a value. Own() must not run concurrently with any other use of the same Cow object.
template <typename T>
class Cow {
 public:
  Cow() : Cow(T()) {}
  explicit Cow(T value) : node_(new Node(std::move(value))) {}
  Cow(const Cow& other) : node_(other.node_) {
    node_->refs.fetch_add(1, std::memory_order_relaxed);
  }
  Cow(Cow&& other) noexcept : node_(std::exchange(other.node_, nullptr)) {}
  Cow& operator=(Cow other) noexcept {
    std::swap(node_, other.node_);
    return *this;
  }
  ~Cow() {
    if (node_ != nullptr && node_->refs.fetch_sub(1, std::memory_order_acq_rel) == 1) delete node_;
  }

  const T& operator*() const { return node_->value; }
  const T* operator->() const { return &node_->value; }
  // Returns a value that may be modified, copying it first if it is shared.
  T& Own() {
    if (node_->refs.load(std::memory_order_acquire) != 1) *this = Cow(T(node_->value));
    return node_->value;
  }
  // Returns the value for modification, or null if it is shared.
  T* Unshared() {
    return node_->refs.load(std::memory_order_acquire) == 1 ? &node_->value : nullptr;
  }
  // Moves the value's own block if `mover` wants that. Returns Unshared().
  T* Defrag(Mover& mover) {
    if (Unshared() == nullptr) return nullptr;
    if (mover.Wants(node_)) *this = Cow(std::move(node_->value));
    return &node_->value;
  }

  static constexpr size_t kNodeBytes = sizeof(T) + alignof(T);

 private:
  struct Node {
    explicit Node(T v) : value(std::move(v)) {}
    std::atomic<uint32_t> refs{1};
    T value;
  };
  Node* node_;  // null after a move
};

}  // namespace kiwi::keyspace
