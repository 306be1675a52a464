// A connection's input and output buffers. Both borrow memory from the event loop, so an idle
// connection holds no buffer memory.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <list>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "net/tls/session.h"

namespace kiwi::net {

// --- input ---
//
// Received bytes that the connection's owner has not consumed yet, stored contiguously.
//
// The bytes are stored in reference-counted blocks. A loop reads into one block that all its
// connections share, the slab. So an idle connection needs no memory, and a busy one reads into
// memory that is already in the CPU cache. Only unconsumed bytes are copied to a private block.
//
// While the owner is not processing its input, further bytes are read ahead into additional blocks,
// which the owner later pulls one at a time. So even large inputs are copied only a few times.

// A counted reference to a block of received bytes. While the reference exists, views into the
// block stay valid. It may be released on any thread. Do not keep one for long, for example while a
// client is blocked, because a few bytes can pin the loop's whole shared read buffer (the slab).
// Copy the bytes instead.
class InputBlock {
 public:
  InputBlock() = default;
  static InputBlock Allocate(size_t capacity);
  InputBlock(InputBlock&& other) noexcept : rep_(std::exchange(other.rep_, nullptr)) {}
  InputBlock& operator=(InputBlock&& other) noexcept;
  ~InputBlock() { Reset(); }

  InputBlock Share() const;
  // Grows a memory-mapped block without copying it, though its address may change. Returns false if
  // the block is shared, or too small to be mapped.
  bool Grow(size_t capacity);
  void Reset();
  explicit operator bool() const { return rep_ != nullptr; }
  bool shared() const { return rep_->refs.load(std::memory_order_acquire) > 1; }
  char* bytes() const { return reinterpret_cast<char*>(rep_ + 1); }
  size_t capacity() const { return rep_->capacity; }
  // Returns the whole allocation, including the block's header.
  std::string_view allocation() const {
    return {reinterpret_cast<const char*>(rep_), sizeof(Rep) + rep_->capacity};
  }
  bool SameAs(const InputBlock& other) const { return rep_ == other.rep_; }

 private:
  struct Rep {
    std::atomic<uint32_t> refs;
    size_t capacity;
  };
  explicit InputBlock(Rep* rep) : rep_(rep) {}
  static void Free(Rep* rep);

  Rep* rep_ = nullptr;  // The block's bytes follow the Rep in memory.
};

// The slab is a block that all connections of an event loop read into. Before the next read, an
// incomplete request of up to this many bytes is copied into the slab. A larger one gets a block of
// its own.
inline constexpr size_t kSlabCarryMax = 4096;

// A connection's received but unconsumed bytes. Used by one thread at a time: that of the
// connection's loop.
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
  // Returns the number of unconsumed bytes: those in data(), plus those that were read ahead.
  size_t size() const { return end_ - begin_ + ahead_bytes_; }
  // Extends data() with bytes that were read ahead. If data() is short, the whole next block is
  // appended. Otherwise data() grows to `wanted` bytes or to twice its size, whichever is more, but
  // no further than the available bytes allow. Returns false if nothing was read ahead.
  bool Pull(size_t wanted);
  // Returns a reference to the block that holds data(), or an empty InputBlock if there is no data
  // yet. While the reference is held, existing views into data() stay valid, whatever the
  // connection reads or consumes.
  InputBlock Take() const { return block_ ? block_.Share() : InputBlock(); }

  // Reserves at least n bytes of free space after data(). Returns the start of that space, and sets
  // *capacity to its size. May move data() to a new block, but never overwrites bytes that an
  // InputBlock still references.
  char* Reserve(size_t n, size_t* capacity);
  void Commit(size_t n);
  size_t capacity() const;
  void Clear();

  // --- for the connection ---
  // Copies data() to slab[offset], and reserves the rest of slab[offset, limit) for the next read.
  void MoveToSlab(const InputBlock& slab, size_t offset, size_t limit);
  // Releases memory after the handler has seen the input. If all bytes are consumed, this frees the
  // block. If the remaining bytes are in the loop's `slab`, or in a block that is much too large,
  // it copies them to a block of the right size.
  void Park(const InputBlock& slab);
  // The size of a block for reading ahead. One read may fill it.
  static constexpr size_t kAheadBytes = size_t{1} << 20;
  // Reserves space for reading ahead, after all the bytes received so far. Does not change data().
  void ReserveAhead();
  bool has_ahead() const { return !ahead_.empty(); }
  // end_offset() is the end of data() in its block. tail() and room() describe the free space for
  // the next read.
  size_t end_offset() const { return end_; }
  char* tail() const;
  size_t room() const;
  bool in(const InputBlock& block) const { return block_.SameAs(block); }
  // Returns the number of free bytes after data() if the buffer has a block of its own, or 0 if the
  // buffer uses the loop's slab.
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
  size_t limit_ = 0;  // end of the part of the block that this buffer may use
  std::list<Ahead> ahead_;
  size_t ahead_bytes_ = 0;
};

// --- output ---
//
// Output of a connection. Replies of one iteration are collected in the loop's arena, which is in
// the cache and costs idle connections nothing. Output that the socket does not accept at the end
// of the iteration is copied to buffers of the connection.

// Memory for the output that is produced in one event loop iteration. Only the loop's thread may
// use it.
class OutputArena {
 public:
  // Returns n bytes that stay valid until Reset().
  char* Allocate(size_t n);
  // Returns true if the next Allocate(n) would return `p`. An output piece that ends at `p` can
  // then grow in place.
  bool IsNext(const char* p, size_t n) const { return p == next_ && n <= left_; }
  void Reset();

 private:
  static constexpr size_t kBlockBytes = 128 << 10;

  std::vector<std::unique_ptr<char[]>> blocks_;  // Reset keeps the first block.
  char* next_ = nullptr;
  size_t left_ = 0;
};

class OutputQueue {
 public:
  enum class FlushResult { kAll, kBlocked, kError };

  void Append(std::string_view bytes, OutputArena& arena);
  // Appends `bytes`. A large string is moved into the queue, and a small one is copied.
  void Append(std::string&& bytes, OutputArena& arena);
  // Appends bytes that `owner` keeps alive. Only short strings are copied.
  void AppendShared(std::shared_ptr<const void> owner, std::string_view bytes, OutputArena& arena);
  // Writes as much as the socket accepts, through `tls` if that is set. After a result of kBlocked,
  // the queue stops using the arena until all its output has been written. After kError, errno
  // holds the reason.
  FlushResult Flush(int fd, tls::Session* tls = nullptr);
  // Copies the queued output out of the arena, so that it outlives the current loop iteration.
  // Leaves the queue in the same state as a Flush that returns kBlocked.
  void Block();
  // Returns the output if it is contiguous, and otherwise nothing.
  std::string_view OnlyPiece() const {
    if (pieces_.size() != first_ + 1) return {};
    return {pieces_.back().data, pieces_.back().size};
  }
  // Removes the first n bytes, which the caller has sent itself.
  void Drop(size_t n);
  void Clear();

  size_t size() const { return size_; }
  size_t own_size() const { return size_ - shared_size_; }  // Without the shared bytes.

 private:
  struct Piece {
    const char* data;
    size_t size;
    std::string owned;  // Holds the bytes, unless the arena or `owner` does.
    bool in_arena;
    std::shared_ptr<const void> owner;
  };
  void LeaveArena();
  void AppendOwned(std::string_view bytes);

  std::vector<Piece> pieces_;
  size_t first_ = 0;  // The first piece with unsent bytes.
  size_t size_ = 0;
  size_t shared_size_ = 0;
  bool blocked_ = false;
};

}  // namespace kiwi::net
