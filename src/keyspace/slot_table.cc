#include "keyspace/slot_table.h"

#include <algorithm>
#include <bit>
#include <cstdlib>
#include <new>
#include <utility>
#include <vector>

#include "base/check.h"
#include "keyspace/memory.h"
#include "keyspace/mover.h"
#include "keyspace/tier/stub.h"

#if defined(__SSE2__)
#include <emmintrin.h>
#endif

namespace kiwi::keyspace {

// --- leaves ---

namespace {

constexpr unsigned kStepMax = 24;
// Two halves merge if they hold no more objects than this, so the result is far from a split.
constexpr size_t kMergeCount = Leaf::kSplitCount / 2;

constexpr int64_t kDueEpochMs = 1577836800000;  // 2020-01-01T00:00:00Z
constexpr int kDueShift = 8;

// Compares the 16 bytes at `p` with `b`. Bit i of the result is set if p[i] == b.
uint32_t MatchGroup(const uint8_t* p, uint8_t b) {
#if defined(__SSE2__)
  const __m128i group = _mm_loadu_si128(reinterpret_cast<const __m128i*>(p));
  return static_cast<uint32_t>(
      _mm_movemask_epi8(_mm_cmpeq_epi8(group, _mm_set1_epi8(static_cast<char>(b)))));
#else
  uint32_t mask = 0;
  for (unsigned i = 0; i < 16; ++i) mask |= static_cast<uint32_t>(p[i] == b) << i;
  return mask;
#endif
}

}  // namespace

uint32_t DueUnits(int64_t at_ms) {
  if (at_ms <= kDueEpochMs) return 0;
  const int64_t units = (at_ms - kDueEpochMs) >> kDueShift;
  return static_cast<uint32_t>(std::min<int64_t>(units, kNeverDue - 1));
}

unsigned Leaf::StepFor(size_t n) {
  unsigned step = 0;
  while (StepCapacity(step) < n) ++step;
  KIWI_CHECK(step <= kStepMax && n < (size_t{1} << 21), "too many keys of one hash");
  return step;
}

// Layout: header, fingerprints padded to 8 bytes, object pointers. MatchGroup reads 16 bytes at a
// time, so it may read past the fingerprints into the pointers, but never past the allocation.
size_t Leaf::BytesFor(size_t capacity) {
  return sizeof(Leaf) + ((capacity + 7) & ~size_t{7}) + capacity * sizeof(Object*);
}

size_t Leaf::CapacityFor(size_t n) { return StepCapacity(StepFor(n)); }
size_t Leaf::memory_bytes() const { return AllocationSize(BytesFor(capacity())); }

Leaf* Leaf::New(int depth, size_t capacity) {
  const unsigned step = StepFor(capacity);
  void* memory = Allocate(BytesFor(StepCapacity(step)));
  std::memset(static_cast<char*>(memory) + sizeof(Leaf), 0, (StepCapacity(step) + 7) & ~size_t{7});
  return new (memory) Leaf(depth, step);
}

void Leaf::Free(Leaf* leaf) { std::free(leaf); }

Leaf* Leaf::Resize(Leaf* leaf, size_t capacity) {
  Leaf* resized = New(leaf->depth(), capacity);
  resized->marked_for_ = leaf->marked_for_;
  resized->unsaved_ = leaf->unsaved_;
  resized->min_due_.store(leaf->min_due(), std::memory_order_relaxed);
  resized->count_ = leaf->count_;
  std::memcpy(resized->fingerprints(), leaf->fingerprints(), leaf->count_);
  std::memcpy(resized->pointers(), leaf->pointers(), leaf->count_ * sizeof(Object*));
  Free(leaf);
  return resized;
}

Leaf* Leaf::Merge(Leaf* a, Leaf* b) {
  Leaf* const merged = New(a->depth() - 1, a->count() + b->count());
  for (Leaf* const half : {a, b}) {
    for (size_t i = 0; i < half->count(); ++i) merged->Add(half->fingerprints()[i], half->at(i));
    merged->LowerMinDue(half->min_due());
    Free(half);
  }
  return merged;
}

Object* const* Leaf::PlaceOf(uint64_t hash) const {
  for (size_t base = 0; base < count_; base += 16) {
    const uint32_t mask = MatchGroup(fingerprints() + base, static_cast<uint8_t>(hash));
    if (mask == 0) continue;
    const size_t i = base + static_cast<size_t>(std::countr_zero(mask));
    return i < count_ ? pointers() + i : nullptr;
  }
  return nullptr;
}

size_t Leaf::Find(uint64_t hash, std::string_view key) const {
  const auto fingerprint = static_cast<uint8_t>(hash);
  const uint8_t* fingerprints_begin = fingerprints();
  Object* const* objects = pointers();
  for (size_t base = 0; base < count_; base += 16) {
    uint32_t mask = MatchGroup(fingerprints_begin + base, fingerprint);
    if (count_ - base < 16) mask &= (1u << (count_ - base)) - 1;
    for (; mask != 0; mask &= mask - 1) {
      const size_t i = base + static_cast<size_t>(std::countr_zero(mask));
      if (objects[i]->key() == key) return i;
    }
  }
  return kNotFound;
}

size_t Leaf::IndexOf(const Object* object) const {
  Object* const* const objects = pointers();
  const auto i = static_cast<size_t>(std::find(objects, objects + count_, object) - objects);
  KIWI_CHECK(i < count_, "the object is not in its leaf");
  return i;
}

void Leaf::Add(uint64_t hash, Object* object) {
  KIWI_DCHECK(count_ < capacity(), "the leaf is full");
  fingerprints()[count_] = static_cast<uint8_t>(hash);
  pointers()[count_] = object;
  count_ = (count_ + 1) & 0x1fffff;
}

void Leaf::RemoveAt(size_t i) {
  count_ = (count_ - 1) & 0x1fffff;
  fingerprints()[i] = fingerprints()[count_];
  pointers()[i] = pointers()[count_];
  set_unsaved(i, unsaved(count_));
  set_unsaved(count_, false);
}

void Leaf::set_unsaved(size_t i, bool unsaved) {
  KIWI_DCHECK(i < kMarksMax || !unsaved, "the object has no room for a mark");
  if (i >= kMarksMax) return;
  unsaved_ = (unsaved_ & ~(uint32_t{1} << i)) | static_cast<uint32_t>(unsaved) << i;
}

uint32_t Leaf::RecomputeMinDue() const {
  uint32_t due = kNeverDue;
  for (size_t i = 0; i < count_; ++i) {
    if (at(i)->may_expire()) due = std::min(due, DueUnits(at(i)->due_at_ms()));
  }
  min_due_.store(due, std::memory_order_relaxed);
  return due;
}

// --- the table ---

SlotTable::SlotTable(SlotTable&& other) noexcept
    : count_(std::exchange(other.count_, 0)), depth_(std::exchange(other.depth_, 0)) {
  if (depth_ == 0) {
    leaf_ = other.leaf_;
  } else {
    directory_ = other.directory_;
  }
  other.leaf_ = nullptr;
}

SlotTable::~SlotTable() {
  ForEachLeaf(0, [](uint64_t, Leaf& leaf) {
    for (size_t i = 0; i < leaf.count(); ++i) FreeDetached()(leaf.at(i));
    Leaf::Free(&leaf);
    return true;
  });
  if (depth_ > 0) std::free(directory_);
}

Object* SlotTable::Find(uint64_t hash, std::string_view key) const {
  const Leaf* leaf = LeafFor(hash);
  if (leaf == nullptr) return nullptr;
  leaf->Prefetch();
  const size_t i = leaf->Find(hash, key);
  return i == Leaf::kNotFound ? nullptr : leaf->at(i);
}

// Returns the first directory index of the leaf that covers `hash` and has the given depth.
size_t SlotTable::LeafStart(uint64_t hash, int depth, int directory_depth) {
  if (depth == 0) return 0;
  return (hash >> (64 - depth)) << (directory_depth - depth);
}

void SlotTable::Point(uint64_t hash, int depth, Leaf* leaf) {
  if (depth_ == 0) {
    leaf_ = leaf;
    return;
  }
  const size_t start = LeafStart(hash, depth, depth_);
  std::fill_n(directory_ + start, size_t{1} << (depth_ - depth), leaf);
}

void SlotTable::Deepen() {
  const size_t old_size = DirectorySize();
  auto** deeper = static_cast<Leaf**>(Allocate(2 * old_size * sizeof(Leaf*)));
  for (size_t i = 0; i < old_size; ++i) {
    deeper[2 * i] = deeper[2 * i + 1] = depth_ == 0 ? leaf_ : directory_[i];
  }
  if (depth_ > 0) std::free(directory_);
  directory_ = deeper;
  ++depth_;
}

void SlotTable::Flatten(uint64_t hash) {
  while (depth_ > 0) {
    const size_t pairs = DirectorySize() / 2;
    // The search begins with the nearest pairs. From a fixed start, deleting all keys in hash order
    // would take quadratic time.
    const size_t near = LeafStart(hash, depth_, depth_) / 2;
    for (size_t i = 0; i < pairs; ++i) {
      if (directory_[2 * (near ^ i)] != directory_[2 * (near ^ i) + 1]) return;
    }
    Leaf** const deeper = directory_;
    if (--depth_ == 0) {
      leaf_ = deeper[0];
    } else {
      directory_ = static_cast<Leaf**>(Allocate(pairs * sizeof(Leaf*)));
      for (size_t i = 0; i < pairs; ++i) directory_[i] = deeper[2 * i];
    }
    std::free(deeper);
  }
}

Leaf* SlotTable::AddLeaf(uint64_t hash) {
  Leaf* leaf = Leaf::New(depth_, 1);
  Point(hash, depth_, leaf);
  return leaf;
}

// Returns false if a split would make the directory large compared with the number of keys, as
// deliberate hash collisions could. The leaf then grows beyond kSplitCount instead.
bool SlotTable::MaySplit(const Leaf& leaf) const {
  if (leaf.depth() >= kDepthMax) return false;
  return leaf.depth() < depth_ || DirectorySize() <= 64 + size_t{count_} * 2;
}

bool SlotTable::NeedsSplit(uint64_t hash) const {
  const Leaf* leaf = LeafFor(hash);
  return leaf->count() >= Leaf::kSplitCount && MaySplit(*leaf);
}

void SlotTable::Split(uint64_t hash, FunctionRef<uint64_t(const Object&)> rehash) {
  Leaf* leaf = LeafFor(hash);
  const int depth = leaf->depth();
  if (depth == depth_) Deepen();
  const uint64_t upper_bit = uint64_t{1} << (63 - depth);
  const uint64_t first_hash = depth == 0 ? 0 : hash >> (64 - depth) << (64 - depth);

  for (size_t i = 0; i < leaf->count(); ++i) leaf->at(i)->Prefetch();
  std::vector<std::pair<uint64_t, size_t>> halves[2];
  for (size_t i = 0; i < leaf->count(); ++i) {
    const uint64_t h = rehash(*leaf->at(i));
    halves[(h & upper_bit) != 0].emplace_back(h, i);
  }
  for (size_t half = 0; half < 2; ++half) {
    Leaf* const made = Leaf::New(depth + 1, std::max<size_t>(halves[half].size(), 1));
    made->MarkAllSaved(leaf->marked_for());
    for (const auto& [h, i] : halves[half]) {
      made->set_unsaved(made->count(), leaf->unsaved(i));
      made->Add(h, leaf->at(i));
    }
    made->RecomputeMinDue();
    Point(first_hash | (half == 1 ? upper_bit : 0), depth + 1, made);
  }
  Leaf::Free(leaf);
}

Leaf* SlotTable::Resized(uint64_t hash, Leaf* leaf, size_t capacity) {
  leaf = Leaf::Resize(leaf, capacity);
  Point(hash, leaf->depth(), leaf);
  return leaf;
}

Leaf* SlotTable::Insert(uint64_t hash, Object* object) {
  Leaf* leaf = LeafFor(hash);
  if (leaf->count() == leaf->capacity()) leaf = Resized(hash, leaf, leaf->count() + 1);
  leaf->Add(hash, object);
  ++count_;
  return leaf;
}

Leaf* SlotTable::RemoveAt(uint64_t hash, size_t i) {
  Leaf* leaf = LeafFor(hash);
  leaf->RemoveAt(i);
  --count_;
  // Shrink with hysteresis, so that adding and removing one key does not move the leaf each time.
  const size_t wanted = Leaf::CapacityFor(leaf->count() + leaf->count() / 4 + 2);
  if (wanted < leaf->capacity() && wanted <= leaf->capacity() / 2) {
    leaf = Resized(hash, leaf, wanted);
  }
  return leaf;
}

int64_t SlotTable::Shrink(uint64_t hash) {
  Leaf* leaf = LeafFor(hash);
  // Only the smaller half looks at the other, which spares most removals a cache miss.
  if (leaf->count() > kMergeCount / 2) return 0;
  const int depth = leaf->depth();
  int64_t freed = 0;
  while (leaf->depth() > 0) {
    Leaf* const other = LeafFor(hash ^ (uint64_t{1} << (64 - leaf->depth())));
    if (other == nullptr || other->depth() != leaf->depth() ||
        leaf->count() + other->count() > kMergeCount)
      break;
    freed += static_cast<int64_t>(leaf->memory_bytes() + other->memory_bytes());
    leaf = Leaf::Merge(leaf, other);
    freed -= static_cast<int64_t>(leaf->memory_bytes());
    Point(hash, leaf->depth(), leaf);
  }
  if (leaf->depth() == depth) return 0;
  const size_t directory_before = directory_bytes();
  Flatten(hash);
  return freed + static_cast<int64_t>(directory_before - directory_bytes());
}

void SlotTable::ForEachLeaf(uint64_t from,
                            FunctionRef<bool(uint64_t first_hash, Leaf& leaf)> visit) const {
  if (depth_ == 0) {
    if (leaf_ != nullptr) visit(0, *leaf_);
    return;
  }
  for (size_t i = from >> (64 - depth_); i < DirectorySize();) {
    Leaf* leaf = directory_[i];
    if (leaf == nullptr) {
      ++i;
      continue;
    }
    const size_t span = size_t{1} << (depth_ - leaf->depth());
    const size_t start = i & ~(span - 1);
    if (!visit(static_cast<uint64_t>(start) << (64 - depth_), *leaf)) return;
    i = start + span;
  }
}

bool SlotTable::Install(uint64_t first_hash, Leaf* leaf) {
  while (depth_ < leaf->depth()) Deepen();
  const size_t start = LeafStart(first_hash, leaf->depth(), depth_);
  const size_t span = size_t{1} << (depth_ - leaf->depth());
  for (size_t i = start; i < start + span; ++i) {
    if ((depth_ == 0 ? leaf_ : directory_[i]) != nullptr) return false;
  }
  Point(first_hash, leaf->depth(), leaf);
  count_ += static_cast<uint32_t>(leaf->count());
  return true;
}

void SlotTable::Defrag(uint64_t first_hash, Mover& mover) {
  if (first_hash == 0 && depth_ > 0) mover.Block(directory_, directory_bytes());
  Leaf* const leaf = LeafFor(first_hash);
  if (mover.Wants(leaf)) Resized(first_hash, leaf, leaf->capacity());
}

size_t SlotTable::directory_bytes() const {
  return depth_ > 0 ? AllocationSize(DirectorySize() * sizeof(Leaf*)) : 0;
}

}  // namespace kiwi::keyspace
