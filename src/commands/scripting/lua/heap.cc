#include "commands/scripting/lua/heap.h"

#include <sys/mman.h>

#include <algorithm>
#include <bit>
#include <cstring>
#include <new>

#include "base/random.h"

#if __has_include(<sanitizer/asan_interface.h>)
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(address, size) ((void)(address), (void)(size))
#define ASAN_UNPOISON_MEMORY_REGION(address, size) ((void)(address), (void)(size))
#endif

namespace kiwi::lua {
namespace {

constexpr uintptr_t kRangeAlignment = uintptr_t{1} << 32;
constexpr size_t kGuardBytes = 64 << 10;  // a multiple of all page sizes
constexpr size_t kRangeBytes = Heap::kBytes + 2 * kGuardBytes;
// The space reserved for HeapState. It is fixed, so that adding a field does not change the
// addresses of blocks.
constexpr size_t kStateBytes = 1536;
static_assert(sizeof(HeapState) <= kStateBytes);
// A script may use this much without a reservation. It is a multiple of all page sizes.
constexpr size_t kSmallHeapBytes = 256 << 10;

constexpr size_t kStep = 16;
constexpr size_t kSmallMax = 1024;

// In fuzz builds, a gap after each block exposes buffer overflows. Other builds leave no gap,
// because all nodes must have the same heap layout.
#ifdef KIWI_HEAP_REDZONES
constexpr size_t kRedzoneBytes = 16;
#else
constexpr size_t kRedzoneBytes = 0;
#endif

// Returns the size class for an allocation of `size` bytes. Classes are 16 bytes apart up to 1 KiB.
// Above that, there are four classes for each power of two.
size_t ClassOf(size_t size) {
  size += kRedzoneBytes;
  if (size <= kSmallMax) return (size + kStep - 1) / kStep;
  const auto bits = static_cast<size_t>(std::bit_width(size - 1));  // 11 for 1025
  return kSmallMax / kStep + (bits - 11) * 4 + ((size - 1) >> (bits - 3)) - 3;
}
size_t SizeOf(size_t size_class) {
  constexpr size_t kSmallClasses = kSmallMax / kStep;
  if (size_class <= kSmallClasses) return size_class * kStep;
  const size_t step = size_class - kSmallClasses - 1;
  return (5 + step % 4) << (8 + step / 4);
}

// For AddressSanitizer: unpoisons the first `size` bytes of a block that is `bytes` long, and
// poisons the rest.
void* Expose(void* block, size_t size, size_t bytes) {
  ASAN_POISON_MEMORY_REGION(block, bytes);
  ASAN_UNPOISON_MEMORY_REGION(block, size);
  return block;
}

// In fuzz builds, fills a new block with Lua values that look like strings at an invalid address,
// so that reading an uninitialized slot crashes.
void* Scribble(void* block, size_t size) {
  if constexpr (kRedzoneBytes != 0) {
    constexpr uint64_t kWildString[] = {1, 4};
    for (size_t at = 0; at + sizeof(kWildString) <= std::min(size, kSmallMax);
         at += sizeof(kWildString))
      std::memcpy(static_cast<char*>(block) + at, kWildString, sizeof(kWildString));
  }
  return block;
}

// Reserves kRangeBytes of address space, preferably at the address `hint`. Returns null if there is
// no room anywhere.
char* MapInaccessible(uintptr_t hint) {
  void* const range = mmap(reinterpret_cast<void*>(hint), kRangeBytes, PROT_NONE,
                           MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  return range == MAP_FAILED ? nullptr : static_cast<char*>(range);
}

// Maps kRangeBytes at a random multiple of kRangeAlignment, or returns null. If the kernel returns
// an unaligned address, retries with a random aligned hint. The hint is either a low address or
// below the one just returned, so it is always within the address space.
char* MapAligned() {
  constexpr int kTriesMax = 10'000;  // ThreadSanitizer allows only about 1% of the addresses.
  // The lowest ranges are always candidates, because Valgrind maps from address 0 upward.
  constexpr uintptr_t kLowRanges = 8;
  Random random(EntropySeed());
  uintptr_t hint = 0;
  for (int i = 0; i < kTriesMax; ++i) {
    char* const range = MapInaccessible(hint);
    const auto address = reinterpret_cast<uintptr_t>(range);
    if (address % kRangeAlignment == 0) return range;
    munmap(range, kRangeBytes);
    hint = random.Below(std::max(address / kRangeAlignment, kLowRanges) + 1) * kRangeAlignment;
  }
  return nullptr;
}

}  // namespace

void HeapState::Limit(size_t bytes, memory::Reservation* reservation) {
  bytes_max = std::min(bytes, Heap::kBytes);
  room = reservation;
  bytes_allowed = room != nullptr ? std::min(bytes_max, kSmallHeapBytes) : bytes_max;
}

bool HeapState::Reserve(size_t bytes) {
  if (bytes > bytes_max) return false;
  if (!room->TryResize(2 * uint64_t{bytes})) {  // The heap and one buffer.
    stop = Stop::kNoRoom;
    return false;
  }
  bytes_allowed = bytes;
  return true;
}

void* HeapState::Take(size_t size) {
  const size_t size_class = ClassOf(size);
  if (size_class >= kClasses) return nullptr;
  const size_t bytes = SizeOf(size_class);
  budget -= 4 + static_cast<int64_t>(bytes >> 6);
  if (budget < 0 && bytes > kSmallMax) [[unlikely]]
    // Fail a large allocation at once, because the count hook may not check the budget again for a
    // long time.
    return nullptr;
  if (void* const block = free[size_class]; block != nullptr) {
    ASAN_UNPOISON_MEMORY_REGION(block, sizeof(void*));
    std::memcpy(&free[size_class], block, sizeof(void*));
    used += bytes;
    return Scribble(Expose(block, size, bytes), size);
  }
  if (!Allows(static_cast<size_t>(top - reinterpret_cast<char*>(this)) + bytes)) return nullptr;
  char* const block = top;
  top += bytes;
  high = std::max(high, top);
  used += bytes;
  return Scribble(Expose(block, size, bytes), size);
}

void HeapState::Give(void* block, size_t size) {
  const size_t size_class = ClassOf(size);
  const size_t bytes = SizeOf(size_class);
  used -= bytes;
  if (static_cast<char*>(block) + bytes == top) {
    top = static_cast<char*>(block);
  } else {
    ASAN_UNPOISON_MEMORY_REGION(block, sizeof(void*));
    std::memcpy(block, &free[size_class], sizeof(void*));
    free[size_class] = block;
  }
  ASAN_POISON_MEMORY_REGION(block, bytes);
}

void* HeapState::Allocate(void* state, void* block, size_t old_size, size_t new_size) {
  auto& heap = *static_cast<HeapState*>(state);
  if (new_size == 0) {
    if (block != nullptr && old_size != 0) heap.Give(block, old_size);
    return nullptr;
  }
  if (block == nullptr || old_size == 0) return heap.Take(new_size);
  if (ClassOf(old_size) == ClassOf(new_size))
    return Expose(block, new_size, SizeOf(ClassOf(new_size)));
  void* const moved = heap.Take(new_size);
  // Lua assumes that shrinking never fails, so keep the old block in that case.
  if (moved == nullptr) return new_size < old_size ? block : nullptr;
  std::memcpy(moved, block, std::min(old_size, new_size));
  heap.Give(block, old_size);
  return moved;
}

Heap::Heap() {
  char* const range = MapAligned();
  if (range == nullptr) return;
  if (mprotect(range + kGuardBytes, kBytes, PROT_READ | PROT_WRITE) != 0) {
    munmap(range, kRangeBytes);
    return;
  }
  base_ = range + kGuardBytes;
  state_ = new (base_) HeapState;
  state_->high = state_->top = base_ + kStateBytes;
  state_->Limit(kBytes, nullptr);
}

Heap::~Heap() {
  if (base_ == nullptr) return;
  Unpoison();
  munmap(base_ - kGuardBytes, kRangeBytes);
}

void Heap::Unpoison() const { ASAN_UNPOISON_MEMORY_REGION(base_, peak_bytes()); }

size_t Heap::peak_bytes() const { return static_cast<size_t>(state_->high - base_); }

std::string Heap::TakeImage() const {
  Unpoison();
  return {base_, static_cast<size_t>(state_->top - base_)};
}

void Heap::Trim() {
  const size_t kept = std::max(kSmallHeapBytes, std::bit_floor(state_->bytes_max / 64));
  if (peak_bytes() > kept) madvise(base_ + kept, kBytes - kept, MADV_DONTNEED);
}

void Heap::Restore(const std::string& image) {
  Unpoison();
  std::memcpy(base_, image.data(), image.size());
}

}  // namespace kiwi::lua
