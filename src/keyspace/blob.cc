#include "keyspace/blob.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <string>
#include <utility>

#include "keyspace/body_cursor.h"
#include "keyspace/memory.h"
#include "keyspace/mover.h"
#include "keyspace/spare_blocks.h"

namespace kiwi::keyspace {
namespace {

class BytesImage final : public PieceImage {
 public:
  explicit BytesImage(std::string_view bytes) : bytes_(bytes) {}
  void Emit(FunctionRef<void(std::string_view)> emit) const override { emit(bytes_); }

 private:
  std::string bytes_;
};

class BlobImage final : public ValueImage {
 public:
  BlobImage(Keyspace& keyspace, Blob& blob)
      : size_(blob.size()), cursor_(keyspace, blob, 0, blob.size()) {}

  void Save(ValueSink& out) override {
    out.AppendVarint(size_);
    for (std::string part; cursor_.Next(&part); part.clear()) out.Append(part);
  }

 private:
  const size_t size_;
  BlobCursor cursor_;
};

// Returns the whole pages within the range to the kernel. They read as zeros afterwards.
void ReturnPages(const char* bytes, size_t size) {
  static const auto page = static_cast<uintptr_t>(sysconf(_SC_PAGESIZE));
  const uintptr_t begin = (reinterpret_cast<uintptr_t>(bytes) + page - 1) / page * page;
  const uintptr_t end = (reinterpret_cast<uintptr_t>(bytes) + size) / page * page;
  if (begin < end) (void)madvise(reinterpret_cast<void*>(begin), end - begin, MADV_DONTNEED);
}

// Works like realloc for a block of which `used` bytes matter. A large one returns its pages as
// they are copied. The allocator would keep them for a second, in which short writes to many values
// could double the process's memory.
char* ReallocateBlob(char* block, size_t used, size_t capacity) {
  constexpr size_t kStepBytes = 1 << 20;  // A multiple of all page sizes.
  if (block == nullptr) return static_cast<char*>(TakeBlock(capacity));
  if (used < kLargeBlockBytes) return static_cast<char*>(std::realloc(block, capacity));
  auto* const moved = static_cast<char*>(Allocate(capacity));
  for (size_t at = 0, step = 0; at < used; at += step) {
    step = std::min(used - at, kStepBytes - reinterpret_cast<uintptr_t>(block + at) % kStepBytes);
    std::memcpy(moved + at, block + at, step);
    ReturnPages(block + at, step);
  }
  std::free(block);
  return moved;
}

}  // namespace

class Blob::Borrowed final : public Blob {
 public:
  Borrowed(int home, SharedBytes shared) : Blob(home), owner_(std::move(shared.owner)) {
    data_ = const_cast<char*>(shared.bytes.data());
    size_ = shared.bytes.size();
    capacity_ = AllocationSize(size_);
    pins_.store(1, std::memory_order_relaxed);
  }
  ~Borrowed() override { data_ = nullptr; }
  void Defrag(Mover& /*mover*/) override {}

 private:
  const std::shared_ptr<const void> owner_;
};

Blob::~Blob() { ReturnBlock(data_, capacity_); }

Blob* Blob::Borrow(int home, SharedBytes shared) { return new Borrowed(home, std::move(shared)); }

std::shared_ptr<const void> Blob::Pin() {
  Ref();
  pins_.fetch_add(1, std::memory_order_relaxed);
  return std::shared_ptr<Blob>(this, [](Blob* blob) {
    blob->pins_.fetch_sub(1, std::memory_order_release);
    BodyUnref()(blob);
  });
}

std::optional<int64_t> Blob::Memoize(
    FunctionRef<std::optional<int64_t>(std::string_view)> compute) const {
  if (const int64_t memo = memo_.load(std::memory_order_relaxed); memo != kNoMemo) return memo;
  const std::optional<int64_t> figure = compute(bytes());
  memo_.store(figure.value_or(kNoMemo), std::memory_order_relaxed);
  return figure;
}

void Blob::Resize(size_t size) {
  ResizeInPlace(std::min(size, size_));
  if (AllocationSize(size) != capacity_) {
    capacity_ = AllocationSize(size);
    data_ = ReallocateBlob(data_, size_, capacity_);
    KIWI_CHECK(data_ != nullptr, "out of memory");
  }
  size_ = size;
}

void Blob::ResizeInPlace(size_t size) {
  KIWI_DCHECK(!pinned(), "a pinned blob must not change");
  KIWI_CHECK(size <= capacity_, "the blob is too small");
  memo_.store(kNoMemo, std::memory_order_relaxed);
  if (size < size_) WillChange(size, size_ - size);
  size_ = size;
}

void Blob::WillChange(size_t offset, size_t size) {
  if (size == 0 || offset >= size_) return;
  const size_t last = std::min((offset + size - 1) / kPieceBytes, piece_count() - 1);
  for (size_t piece = offset / kPieceBytes; piece <= last; ++piece) PieceChanging(piece);
}

size_t Blob::memory_bytes() const { return AllocationSize(sizeof(Blob)) + FootprintOf(capacity_); }

std::unique_ptr<PieceImage> Blob::Freeze(size_t piece) const {
  return std::make_unique<BytesImage>(bytes().substr(piece * kPieceBytes, kPieceBytes));
}

std::unique_ptr<ValueImage> Blob::Capture(Keyspace& keyspace) {
  return std::make_unique<BlobImage>(keyspace, *this);
}

Body* Blob::Clone(int home) const {
  auto* clone = new Blob(home);
  clone->Resize(size_);
  std::memcpy(clone->data_, data_, size_);
  return clone;
}

void Blob::Defrag(Mover& mover) { mover.Block(data_, capacity_); }

Blob* Blob::Load(int home, ValueSource& in, FunctionRef<bool(std::string_view)> valid) {
  uint64_t size = 0;
  if (!in.GetVarint(&size) || size == 0 || size > UINT32_MAX) return nullptr;
  auto blob = std::make_unique<Blob>(home);
  // The size comes from untrusted input, so allocate in proportion to the bytes that have actually
  // been read. Large steps keep the copying cheap.
  while (blob->size_ < size) {
    const size_t loaded = blob->size_;
    blob->Resize(std::min<size_t>(size, std::max(8 * loaded, size_t{1} << 20)));
    if (!in.CopyTo(blob->data_ + loaded, blob->size_ - loaded)) return nullptr;
  }
  return valid(blob->bytes()) ? blob.release() : nullptr;
}

}  // namespace kiwi::keyspace
