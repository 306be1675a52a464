#include "net/input_buffer.h"

#include <sys/mman.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <new>

#include "base/check.h"

namespace kiwi::net {
namespace {

constexpr size_t kSmallestOwnBlock = 256;
// Sizes for reading ahead. Each block starts with free space, into which the incomplete request at
// the end of the previous block is copied.
constexpr size_t kAheadBytes = size_t{1} << 20;
constexpr size_t kAheadRoomMin = 4096;
// Larger blocks are mapped, so that they can grow without being copied: copying 64 MB holds up a loop for 50 ms.
constexpr size_t kMappedBytesMin = size_t{4} << 20;

}  // namespace

InputBlock InputBlock::Allocate(size_t capacity) {
  const size_t bytes = sizeof(Rep) + capacity;
  void* memory = nullptr;
  if (capacity < kMappedBytesMin) {
    memory = std::malloc(bytes);
  } else {
    memory = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) memory = nullptr;
  }
  KIWI_CHECK(memory != nullptr, "out of memory");
  return InputBlock(new (memory) Rep{{1}, capacity});
}

void InputBlock::Free(Rep* rep) {
  const size_t capacity = rep->capacity;
  rep->~Rep();
  if (capacity < kMappedBytesMin) {
    std::free(rep);
  } else {
    (void)munmap(rep, sizeof(Rep) + capacity);
  }
}

bool InputBlock::Grow(size_t capacity) {
  if (rep_->capacity < kMappedBytesMin || capacity <= rep_->capacity || shared()) return false;
  void* const moved = mremap(static_cast<void*>(rep_), sizeof(Rep) + rep_->capacity,
                             sizeof(Rep) + capacity, MREMAP_MAYMOVE);
  if (moved == MAP_FAILED) return false;
  rep_ = static_cast<Rep*>(moved);
  rep_->capacity = capacity;
  return true;
}

InputBlock& InputBlock::operator=(InputBlock&& other) noexcept {
  if (this != &other) {
    Reset();
    rep_ = std::exchange(other.rep_, nullptr);
  }
  return *this;
}

InputBlock InputBlock::Share() const {
  rep_->refs.fetch_add(1, std::memory_order_relaxed);
  return InputBlock(rep_);
}

void InputBlock::Reset() {
  Rep* rep = std::exchange(rep_, nullptr);
  if (rep == nullptr || rep->refs.fetch_sub(1, std::memory_order_acq_rel) != 1) return;
  Free(rep);
}

char* InputBuffer::Reserve(size_t n, size_t* capacity) {
  const size_t held = end_ - begin_;
  if (!block_ || block_room() < n) {
    const bool own = block_ && limit_ == block_.capacity() && !block_.shared();
    if (own && limit_ - held >= n && begin_ >= held) {
      std::memmove(block_.bytes(), block_.bytes() + begin_, held);
      begin_ = 0;
      end_ = held;
    } else if (own && block_.Grow(end_ + n)) {
      limit_ = block_.capacity();
    } else {
      const size_t size = std::max(kSmallestOwnBlock, held + n);
      MoveTo(InputBlock::Allocate(size), 0, size);
    }
  }
  *capacity = block_room();
  return block_.bytes() + end_;
}

size_t InputBuffer::own_room() const {
  return block_ && limit_ == block_.capacity() ? block_room() : 0;
}

void InputBuffer::FreeBlock() {
  block_.Reset();
  begin_ = end_ = limit_ = 0;
}

void InputBuffer::Clear() {
  FreeBlock();
  ahead_.clear();
  ahead_bytes_ = 0;
}

// --- reading ahead ---

void InputBuffer::ReserveAhead() {
  if (!ahead_.empty() && room() >= kAheadRoomMin) return;
  ahead_.push_back({InputBlock::Allocate(kAheadBytes), kSlabCarryMax, kSlabCarryMax});
}

size_t InputBuffer::capacity() const {
  return (block_ ? block_.capacity() : 0) + ahead_.size() * kAheadBytes;
}

char* InputBuffer::tail() const {
  return ahead_.empty() ? block_.bytes() + end_ : ahead_.back().block.bytes() + ahead_.back().end;
}

size_t InputBuffer::room() const {
  return ahead_.empty() ? block_room() : kAheadBytes - ahead_.back().end;
}

void InputBuffer::Commit(size_t n) {
  if (ahead_.empty()) {
    end_ += n;
  } else {
    ahead_.back().end += n;
    ahead_bytes_ += n;
  }
}

bool InputBuffer::Pull(size_t wanted) {
  if (ahead_bytes_ == 0) ahead_.clear();
  if (ahead_.empty()) return false;
  const size_t held = end_ - begin_;
  if (held <= ahead_.front().begin) {
    Ahead next = std::move(ahead_.front());
    ahead_.pop_front();
    ahead_bytes_ -= next.end - next.begin;
    next.begin -= held;
    if (held > 0) std::memcpy(next.block.bytes() + next.begin, block_.bytes() + begin_, held);
    block_ = std::move(next.block);
    begin_ = next.begin;
    end_ = next.end;
    limit_ = block_.capacity();
    return true;
  }
  // The request spans blocks. At least double the buffer, so that the total copying stays linear.
  size_t missing = std::min(std::max(wanted, 2 * held) - held, ahead_bytes_);
  size_t room = 0;
  Reserve(missing, &room);
  while (missing > 0) {
    Ahead& next = ahead_.front();
    const size_t part = std::min(missing, next.end - next.begin);
    std::memcpy(block_.bytes() + end_, next.block.bytes() + next.begin, part);
    end_ += part;
    next.begin += part;
    ahead_bytes_ -= part;
    missing -= part;
    if (next.begin == next.end) ahead_.pop_front();
  }
  return true;
}

void InputBuffer::MoveToSlab(const InputBlock& slab, size_t offset, size_t limit) {
  MoveTo(slab.Share(), offset, limit);
}

void InputBuffer::Park(const InputBlock& slab) {
  if (!block_) return;
  const size_t held = end_ - begin_;
  if (held == 0) {
    FreeBlock();
    return;
  }
  const bool too_big =
      held <= kSlabCarryMax && block_.capacity() > 4 * std::max(kSmallestOwnBlock, held);
  if (block_.SameAs(slab) || too_big) {
    const size_t size = std::max(kSmallestOwnBlock, held);
    MoveTo(InputBlock::Allocate(size), 0, size);
  }
}

void InputBuffer::MoveTo(InputBlock block, size_t offset, size_t limit) {
  const size_t held = end_ - begin_;
  KIWI_DCHECK(offset + held <= limit, "the new place is too small");
  if (held > 0) std::memcpy(block.bytes() + offset, block_.bytes() + begin_, held);
  block_ = std::move(block);
  begin_ = offset;
  end_ = offset + held;
  limit_ = limit;
}

}  // namespace kiwi::net
