// One step of defragmenting a value: moves its heap blocks out of sparsely used memory pages.
//
// A block moves by being allocated anew and copied. A large value takes many steps, so it presents
// itself as a sequence of parts, each with at most a few hundred blocks. The Mover skips the parts
// of earlier steps, and stops once it has seen enough blocks. If the value changes between steps,
// some parts are visited twice or not at all, which does no harm.
#pragma once

#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <iterator>
#include <utility>

#include "base/function_ref.h"
#include "keyspace/memory.h"

namespace kiwi::keyspace {

// Returns true if the heap block that starts at this address should move.
using IsSparse = FunctionRef<bool(const void* block)>;

// Use a Mover only while holding the value's stripe exclusively, and never on a block that a
// cursor, a checkpoint or another value shares.
class Mover {
 public:
  // Every step must declare the parts of all nested collections, such as the consumers of a group.
  // If there are more collections than this, their contents stay where they are.
  static constexpr size_t kNestedMax = 256;

  // The step ends after about `blocks` blocks.
  Mover(IsSparse is_sparse, size_t blocks) : is_sparse_(is_sparse), blocks_max_(blocks) {}

  bool spent() const { return blocks_ >= blocks_max_; }
  void Spend(size_t blocks) { blocks_ += blocks; }

  // --- parts ---

  // Starts on a value, at the result of an earlier next_part().
  void BeginValue(size_t part) {
    next_ = part;
    passed_ = 0;
  }
  // Returns the part at which the next step must continue, or 0 if the value is done.
  size_t next_part() const { return next_ < passed_ ? next_ : 0; }
  // Declares the value's next `count` parts, and calls visit(i) for those that are due in this
  // step. The first step visits at least one part. `visit` must not declare parts itself.
  template <typename Visit>
  void Parts(size_t count, Visit visit) {
    const size_t first = std::exchange(passed_, passed_ + count);
    for (; next_ >= first && next_ < passed_ && (next_ == 0 || !spent()); ++next_) {
      ++blocks_;
      visit(next_ - first);
    }
  }

  // --- blocks ---

  // Returns true if the caller should reallocate the block, which may be null.
  bool Wants(const void* block) {
    ++blocks_;
    return block != nullptr && is_sparse_(block);
  }
  // Moves a block of `bytes` that came from Allocate, and that only `block` points to.
  template <typename T>
  void Block(T*& block, size_t bytes) {
    if (!Wants(static_cast<const void*>(block))) return;
    void* const old = static_cast<void*>(block);
    block = static_cast<T*>(std::memcpy(Allocate(bytes), old, bytes));
    std::free(old);
  }
  // Moves the elements of a vector or a string, and keeps its capacity.
  template <typename Container>
  void Buffer(Container& items) {
    Container moved;
    if (items.capacity() == moved.capacity() || !Wants(static_cast<const void*>(items.data())))
      return;
    moved.reserve(items.capacity());
    moved.assign(std::make_move_iterator(items.begin()), std::make_move_iterator(items.end()));
    items.swap(moved);
  }

 private:
  const IsSparse is_sparse_;
  const size_t blocks_max_;
  size_t blocks_ = 0;
  size_t next_ = 0;    // The first part that has not been visited.
  size_t passed_ = 0;  // The parts that were declared in this step.
};

}  // namespace kiwi::keyspace
