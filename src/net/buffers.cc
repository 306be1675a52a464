#include "net/buffers.h"

#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <new>
#include <utility>

#include "base/check.h"

namespace kiwi::net {

// --- input ---

namespace {

constexpr size_t kSmallestOwnBlock = 256;
// A read-ahead block with fewer than kAheadRoomMin free bytes is not worth another read. Each block
// leaves its first kSlabCarryMax bytes free for the incomplete request at the end of the previous
// block.
constexpr size_t kAheadRoomMin = 4096;
// Blocks of this size or more are memory-mapped, so that they can grow without being copied.
// Copying 64 MB would stall the loop for 50 ms.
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

// --- output ---

namespace {

// A string of at least this size is moved into the queue instead of copied.
constexpr size_t kTakeOverBytes = 4096;
// Output that the socket has not accepted is stored in pieces of about this size, so that sent
// bytes can be freed.
constexpr size_t kOwnPieceBytes = 16 << 10;
// The bytes between two shared values are usually just a header, so they get a smaller piece. It
// must be too large for std::string's inline storage, which would move with the piece.
constexpr size_t kPieceBetweenSharedBytes = 64;
// Further output skips the arena. The socket would hardly take it, and it would then exist twice.
constexpr size_t kArenaBytesPerQueue = 256 << 10;
constexpr int kMaxPieces = 64;  // maximum number of iovecs in one system call

}  // namespace

char* OutputArena::Allocate(size_t n) {
  if (n > left_) {
    const size_t size = std::max(n, kBlockBytes);
    // Not make_unique, which would needlessly zero the block.
    blocks_.push_back(std::unique_ptr<char[]>(new char[size]));
    next_ = blocks_.back().get();
    left_ = size;
  }
  char* p = next_;
  next_ += n;
  left_ -= n;
  return p;
}

void OutputArena::Reset() {
  if (blocks_.empty()) return;
  if (blocks_.size() > 1) blocks_.resize(1);
  next_ = blocks_[0].get();
  left_ = kBlockBytes;
}

void OutputQueue::Append(std::string_view bytes, OutputArena& arena) {
  if (bytes.empty()) return;
  if (blocked_ || own_size() > kArenaBytesPerQueue) {
    AppendOwned(bytes);
    return;
  }
  size_ += bytes.size();
  if (!pieces_.empty() && pieces_.back().in_arena) {
    Piece& last = pieces_.back();
    if (arena.IsNext(last.data + last.size, bytes.size())) {
      std::memcpy(arena.Allocate(bytes.size()), bytes.data(), bytes.size());
      last.size += bytes.size();
      return;
    }
  }
  char* p = arena.Allocate(bytes.size());
  std::memcpy(p, bytes.data(), bytes.size());
  pieces_.push_back({p, bytes.size(), {}, true, nullptr});
}

void OutputQueue::Append(std::string&& bytes, OutputArena& arena) {
  if (bytes.size() < kTakeOverBytes) {
    Append(std::string_view(bytes), arena);
    return;
  }
  size_ += bytes.size();
  Piece& piece =
      pieces_.emplace_back(Piece{nullptr, bytes.size(), std::move(bytes), false, nullptr});
  // The bytes are on the heap, so the pointer stays valid when the piece is moved.
  piece.data = piece.owned.data();
}

void OutputQueue::AppendShared(std::shared_ptr<const void> owner, std::string_view bytes,
                               OutputArena& arena) {
  if (bytes.size() < kTakeOverBytes) {
    Append(bytes, arena);
    return;
  }
  size_ += bytes.size();
  if (owner != nullptr) shared_size_ += bytes.size();
  pieces_.push_back({bytes.data(), bytes.size(), {}, false, std::move(owner)});
}

void OutputQueue::AppendOwned(std::string_view bytes) {
  size_ += bytes.size();
  if (pieces_.size() > first_) {
    Piece& last = pieces_.back();
    if (!last.in_arena && last.data + last.size == last.owned.data() + last.owned.size() &&
        last.owned.size() + bytes.size() <= last.owned.capacity()) {
      last.owned.append(bytes);
      last.size += bytes.size();
      return;
    }
  }
  const bool after_shared = !pieces_.empty() && pieces_.back().owner != nullptr;
  Piece& piece = pieces_.emplace_back(Piece{nullptr, bytes.size(), {}, false, nullptr});
  piece.owned.reserve(
      std::max(bytes.size(), after_shared ? kPieceBetweenSharedBytes : kOwnPieceBytes));
  piece.owned.append(bytes);
  piece.data = piece.owned.data();
}

OutputQueue::FlushResult OutputQueue::Flush(int fd, tls::Session* tls) {
  while (size_ > 0) {
    const size_t count = std::min<size_t>(pieces_.size() - first_, kMaxPieces);
    ssize_t sent;
    size_t offered = 0;
    if (count == 1 && tls == nullptr) {
      const Piece& piece = pieces_[first_];
      offered = piece.size;
      sent = ::send(fd, piece.data, piece.size, MSG_NOSIGNAL);
    } else {
      iovec iov[kMaxPieces];
      for (size_t i = 0; i < count; ++i) {
        const Piece& piece = pieces_[first_ + i];
        iov[i] = {const_cast<char*>(piece.data), piece.size};
        offered += piece.size;
      }
      msghdr message{};
      message.msg_iov = iov;
      message.msg_iovlen = count;
      sent = tls != nullptr ? tls->Write(std::span<const iovec>(iov, count))
                            : ::sendmsg(fd, &message, MSG_NOSIGNAL);
    }
    if (sent < 0) {
      if (errno == EINTR) continue;
      if (errno != EAGAIN && errno != EWOULDBLOCK) return FlushResult::kError;
      sent = 0;
    }
    Drop(static_cast<size_t>(sent));
    // A short write means that the socket is full, so another call would fail with EAGAIN.
    if (static_cast<size_t>(sent) < offered) {
      Block();
      return FlushResult::kBlocked;
    }
  }
  blocked_ = false;
  return FlushResult::kAll;
}

void OutputQueue::Drop(size_t n) {
  size_ -= n;
  if (size_ == 0 && pieces_.capacity() <= kMaxPieces) {
    pieces_.clear();
    first_ = shared_size_ = 0;
    return;
  }
  while (n > 0) {
    Piece& piece = pieces_[first_];
    const size_t part = std::min(n, piece.size);
    piece.data += part;
    piece.size -= part;
    n -= part;
    if (piece.owner != nullptr) shared_size_ -= part;
    if (piece.size > 0) break;
    std::string().swap(piece.owned);  // Assigning an empty string would keep the memory.
    piece.owner.reset();
    ++first_;
  }
  if (first_ == pieces_.size()) {
    pieces_.clear();
    first_ = 0;
    pieces_.shrink_to_fit();
  } else if (first_ > kMaxPieces && 2 * first_ > pieces_.size()) {
    pieces_.erase(pieces_.begin(), pieces_.begin() + static_cast<ptrdiff_t>(first_));
    first_ = 0;
  }
}

void OutputQueue::Block() {
  if (!std::exchange(blocked_, true)) LeaveArena();
}

void OutputQueue::LeaveArena() {
  if (std::none_of(pieces_.begin(), pieces_.end(), [](const Piece& p) { return p.in_arena; })) {
    return;
  }
  std::vector<Piece> old;
  old.swap(pieces_);
  const size_t first = first_;
  first_ = 0;
  size_ = 0;
  for (size_t i = first; i < old.size(); ++i) {
    if (old[i].in_arena) {
      AppendOwned({old[i].data, old[i].size});
    } else {
      size_ += old[i].size;
      pieces_.push_back(std::move(old[i]));
    }
  }
}

void OutputQueue::Clear() {
  pieces_ = {};
  first_ = size_ = shared_size_ = 0;
  blocked_ = false;
}

}  // namespace kiwi::net
