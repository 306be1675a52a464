#include "script/heap.h"

#include <sys/mman.h>

#include <algorithm>
#include <bit>
#include <cstring>
#include <new>

namespace kiwi::script {
namespace {

// Behind the addresses of programs and before those of libraries, on every Linux with 47 bits or more.
#ifdef __SANITIZE_THREAD__
constexpr uintptr_t kFixedAddress = uintptr_t{0x60} << 32;  // it keeps the other one for itself
#else
constexpr uintptr_t kFixedAddress = uintptr_t{0x2000} << 32;
#endif
// Memory that a large script has touched beyond this goes back to the system.
constexpr size_t kKeptBytes = 4 << 20;

constexpr size_t kStep = 16;
constexpr size_t kSmallMax = 1024;

// Steps of 16 bytes up to 1 KiB, then four for each doubling.
size_t ClassOf(size_t size) {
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

}  // namespace

void* HeapState::Take(size_t size) {
  const size_t size_class = ClassOf(size);
  if (size_class >= kClasses) return nullptr;
  const size_t bytes = SizeOf(size_class);
  budget -= 4 + static_cast<int64_t>(bytes >> 6);
  if (budget < 0 && bytes > kSmallMax) [[unlikely]]
    return nullptr;  // the next hook may be far
  if (void* const block = free[size_class]; block != nullptr) {
    std::memcpy(&free[size_class], block, sizeof(void*));
    used += bytes;
    return block;
  }
  if (bytes > static_cast<size_t>(end - top)) return nullptr;
  char* const block = top;
  top += bytes;
  high = std::max(high, top);
  used += bytes;
  return block;
}

void HeapState::Give(void* block, size_t size) {
  const size_t size_class = ClassOf(size);
  const size_t bytes = SizeOf(size_class);
  used -= bytes;
  if (static_cast<char*>(block) + bytes == top) {
    top = static_cast<char*>(block);
    return;
  }
  std::memcpy(block, &free[size_class], sizeof(void*));
  free[size_class] = block;
}

void* HeapState::Allocate(void* state, void* block, size_t old_size, size_t new_size) {
  auto& heap = *static_cast<HeapState*>(state);
  if (new_size == 0) {
    if (block != nullptr && old_size != 0) heap.Give(block, old_size);
    return nullptr;
  }
  if (block == nullptr || old_size == 0) return heap.Take(new_size);
  if (ClassOf(old_size) == ClassOf(new_size)) return block;
  void* const moved = heap.Take(new_size);
  if (moved == nullptr) return new_size < old_size ? block : nullptr;  // Lua never fails to shrink
  std::memcpy(moved, block, std::min(old_size, new_size));
  heap.Give(block, old_size);
  return moved;
}

Heap::Heap(bool fixed) {
  constexpr int kMapFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
  // Elsewhere, the order of `pairs` would differ from that on other nodes: better no heap at all.
  void* const range =
      mmap(fixed ? reinterpret_cast<void*>(kFixedAddress) : nullptr, kBytes, PROT_READ | PROT_WRITE,
           kMapFlags | (fixed ? MAP_FIXED_NOREPLACE : 0), -1, 0);
  if (range == MAP_FAILED) return;
  base_ = static_cast<char*>(range);
  state_ = new (base_) HeapState;
  state_->top = base_ + (sizeof(HeapState) + kStep - 1) / kStep * kStep;
  state_->end = base_ + kBytes;
}

Heap::~Heap() {
  if (base_ != nullptr) munmap(base_, kBytes);
}

std::string Heap::TakeImage() const { return {base_, static_cast<size_t>(state_->top - base_)}; }

void Heap::Restore(const std::string& image) {
  if (state_->high > base_ + kKeptBytes) {
    madvise(base_ + kKeptBytes, kBytes - kKeptBytes, MADV_DONTNEED);
  }
  std::memcpy(base_, image.data(), image.size());
}

}  // namespace kiwi::script
