// Received bytes that the connection's owner has not consumed yet, stored contiguously.
//
// The bytes are in reference-counted blocks. A loop reads into one shared block (the slab), so an
// idle connection needs no memory, and a busy one reads into memory that is in the cache. Only
// unconsumed bytes are copied to a block of the connection.
//
// While the owner does not read its input, further bytes are stored in additional blocks, which the
// owner then pulls one after the other. So even large inputs are copied only a few times.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <list>
#include <string_view>
#include <utility>

namespace kiwi::net {

// A reference to a block of received bytes, which keeps views into the block valid. Small (a
// pointer), and may be dropped on any thread. Do not keep one for long (for a blocked client, for
// example), because it may hold a whole slab for a few bytes: copy those instead.
class InputBlock {
 public:
  InputBlock() = default;
  static InputBlock Allocate(size_t capacity);
  InputBlock(InputBlock&& other) noexcept : rep_(std::exchange(other.rep_, nullptr)) {}
  InputBlock& operator=(InputBlock&& other) noexcept;
  ~InputBlock() { Reset(); }

  InputBlock Share() const;
  // Makes a large block larger without copying it; it may move. Returns false if it is small, or shared.
  bool Grow(size_t capacity);
  void Reset();
  explicit operator bool() const { return rep_ != nullptr; }
  bool shared() const { return rep_->refs.load(std::memory_order_acquire) > 1; }
  char* bytes() const { return reinterpret_cast<char*>(rep_ + 1); }
  size_t capacity() const { return rep_->capacity; }
  bool SameAs(const InputBlock& other) const { return rep_ == other.rep_; }

 private:
  struct Rep {
    std::atomic<uint32_t> refs;
    size_t capacity;
  };
  explicit InputBlock(Rep* rep) : rep_(rep) {}
  static void Free(Rep* rep);

  Rep* rep_ = nullptr;  // the bytes follow it
};

// Maximum size of an incomplete request that is copied before the next read in the slab. Larger
// ones get a block of their own.
inline constexpr size_t kSlabCarryMax = 4096;

// Used by one thread at a time (the connection's loop).
class InputBuffer {
 public:
  InputBuffer() = default;
  InputBuffer(InputBuffer&& other) noexcept = default;
  InputBuffer& operator=(InputBuffer&& other) noexcept = default;
  ~InputBuffer() = default;

  std::string_view data() const {
    return block_ ? std::string_view(block_.bytes() + begin_, end_ - begin_) : std::string_view();
  }
  void Consume(size_t n) { begin_ += n; }
  // Received and unconsumed bytes: data() and everything that was read ahead.
  size_t size() const { return end_ - begin_ + ahead_bytes_; }
  // Moves bytes that were read ahead into data(), until data() has `wanted` bytes, or at least
  // twice as many as before if it had less than a request. Returns false if nothing was read ahead.
  bool Pull(size_t wanted);
  // Returns a reference to the block that holds data(). Existing views into data() stay valid while
  // it lives, whatever the connection reads or consumes. Empty if there is no data yet.
  InputBlock Take() const { return block_ ? block_.Share() : InputBlock(); }

  // Makes room for at least n more bytes after data(), in a block of its own, and moves or grows
  // the block if needed. Bytes to which somebody holds a reference are not moved.
  char* Reserve(size_t n, size_t* capacity);
  void Commit(size_t n);
  size_t capacity() const;
  void Clear();

  // --- for the connection ---
  // Continues in slab[offset, limit), and copies data() to its start.
  void MoveToSlab(const InputBlock& slab, size_t offset, size_t limit);
  // Call after the owner has seen the bytes. Frees an empty block. Remaining bytes in a slab, and
  // few bytes in a large block, move to a block of suitable size.
  void Park(const InputBlock& slab);
  // Makes room after all received bytes, without changing data().
  void ReserveAhead();
  bool has_ahead() const { return !ahead_.empty(); }
  // End of data() in the block; position and size of the free space after it.
  size_t end_offset() const { return end_; }
  char* tail() const;
  size_t room() const;
  bool in(const InputBlock& block) const { return block_.SameAs(block); }
  // Bytes that can be read after data() without growing, in a block of its own; 0 in a slab.
  size_t own_room() const;

 private:
  void MoveTo(InputBlock block, size_t offset, size_t limit);
  void FreeBlock();
  size_t block_room() const { return limit_ - end_; }

  struct Ahead {
    InputBlock block;
    size_t begin = 0;
    size_t end = 0;
  };

  InputBlock block_;
  size_t begin_ = 0;
  size_t end_ = 0;
  size_t limit_ = 0;  // end of our part of the block
  std::list<Ahead> ahead_;
  size_t ahead_bytes_ = 0;
};

}  // namespace kiwi::net
