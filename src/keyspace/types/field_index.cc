#include "keyspace/types/field_index.h"

#include <algorithm>
#include <cstring>
#include <span>
#include <utility>

#include "base/check.h"
#include "base/hash.h"
#include "base/thresholds.h"
#include "keyspace/memory.h"
#include "keyspace/mover.h"

namespace kiwi::keyspace {
namespace {

// A segment grows from one size class to the next, and so stays about three quarters full.
constexpr size_t kSegmentBytesMin = 64;
constexpr size_t kSplitBytes = 8192;
constexpr int kDepthMax = 22;

bool Full(uint32_t count, uint32_t capacity) { return count >= capacity - capacity / 8 - 1; }

}  // namespace

uint32_t HashOfElement(std::string_view element, uint64_t seed) {
  return static_cast<uint32_t>(Hash64(element, seed) >> 32);
}

void StoredHash::Write(std::string_view element, uint64_t seed, char* after) {
  if (Bytes(element) == 0) return;
  const uint32_t hash = HashOfElement(element, seed);
  std::memcpy(after, &hash, sizeof(hash));
}

uint32_t StoredHash::Read(std::string_view element, uint64_t seed, const char* after) {
  if (Bytes(element) == 0) return HashOfElement(element, seed);
  uint32_t hash = 0;
  std::memcpy(&hash, after, sizeof(hash));
  return hash;
}

FieldIndex::FieldIndex() { directory_.push_back(NewSegment(kSegmentBytesMin, 0)); }

FieldIndex::~FieldIndex() {
  for (size_t i = 0; i < directory_.size();) {
    Segment* segment = directory_[i];
    i += size_t{1} << (depth_ - segment->depth);
    FreeSegment(segment);
  }
}

size_t FieldIndex::Segment::bytes() const {
  return AllocationSize(sizeof(Segment) + capacity * sizeof(Place));
}

FieldIndex::Segment* FieldIndex::NewSegment(size_t bytes_min, int depth) {
  const size_t bytes = AllocationSize(std::max(bytes_min, kSegmentBytesMin));
  auto* segment = static_cast<Segment*>(Allocate(bytes));
  std::memset(static_cast<void*>(segment), 0, bytes);
  segment->capacity = static_cast<uint32_t>((bytes - sizeof(Segment)) / sizeof(Place));
  segment->depth = depth;
  segment_bytes_ += segment->bytes();
  return segment;
}

void FieldIndex::FreeSegment(Segment* segment) {
  segment_bytes_ -= segment->bytes();
  std::free(segment);
}

FieldIndex::Segment*& FieldIndex::SegmentFor(uint32_t hash) {
  return directory_[depth_ == 0 ? 0 : hash >> (32 - depth_)];
}
FieldIndex::Segment* FieldIndex::SegmentFor(uint32_t hash) const {
  return directory_[depth_ == 0 ? 0 : hash >> (32 - depth_)];
}

uint32_t FieldIndex::Find(uint32_t hash, FunctionRef<bool(uint32_t position)> matches) const {
  Segment* segment = SegmentFor(hash);
  for (uint32_t i = segment->HomeOf(hash);; i = segment->Next(i)) {
    const Place& place = segment->places()[i];
    if (place.position_plus_1 == 0) return kNone;
    if (place.hash == hash && matches(place.position_plus_1 - 1)) return place.position_plus_1 - 1;
  }
}

// Homes rise with the hashes, and no probe passes an empty place. So at an empty place, everything
// with an earlier home has been seen. Probes wrap around, and those entries come last.
void FieldIndex::Collect(Segment* segment, uint32_t from, size_t count, std::vector<Place>* out) {
  bool second_lap = false;
  for (uint32_t i = segment->HomeOf(from);; i = segment->Next(i), second_lap |= i == 0) {
    const Place place = segment->places()[i];
    if (place.position_plus_1 == 0) {
      if (second_lap || out->size() >= count) return;
    } else if (place.hash >= from && (segment->HomeOf(place.hash) > i) == second_lap) {
      out->push_back(place);
    }
  }
}

ScanPage FieldIndex::Scan(uint64_t cursor, size_t count, uint64_t seed) const {
  constexpr uint64_t kHashes = uint64_t{1} << 32;
  const uint64_t tag = Hash64("cursor", seed) >> 50;
  count = std::clamp<size_t>(count, 1, kMaxStepsAtOnce);
  std::vector<Place> found;
  uint64_t from = cursor / kHashes == tag ? cursor % kHashes : 0;
  while (from < kHashes && found.size() < count) {
    Segment* const segment = SegmentFor(static_cast<uint32_t>(from));
    Collect(segment, static_cast<uint32_t>(from), count, &found);
    from = (from | ((kHashes >> segment->depth) - 1)) + 1;
  }
  std::ranges::sort(found, {}, [](Place p) { return std::pair(p.hash, p.position_plus_1); });
  const uint64_t end = found.size() < count ? kHashes : uint64_t{found[count - 1].hash} + 1;
  ScanPage page{.positions = {}, .next = end == kHashes ? 0 : tag * kHashes + end};
  for (const Place place : found) {
    if (place.hash < end) page.positions.push_back(place.position_plus_1 - 1);
  }
  return page;
}

void FieldIndex::Prefetch(uint32_t hash) const {
  Segment* const segment = SegmentFor(hash);
  __builtin_prefetch(&segment->places()[segment->HomeOf(hash)]);
}

FieldIndex::Place* FieldIndex::PlaceOf(uint32_t hash, uint32_t position) {
  Segment* segment = SegmentFor(hash);
  for (uint32_t i = segment->HomeOf(hash);; i = segment->Next(i)) {
    Place* place = &segment->places()[i];
    KIWI_CHECK(place->position_plus_1 != 0, "a field is missing from its index");
    if (place->position_plus_1 == position + 1) return place;
  }
}

void FieldIndex::Put(Segment* segment, Place place) {
  uint32_t i = segment->HomeOf(place.hash);
  while (segment->places()[i].position_plus_1 != 0) i = segment->Next(i);
  segment->places()[i] = place;
  ++segment->count;
}

void FieldIndex::Replace(uint32_t hash, Segment* lower, Segment* upper) {
  Segment* const segment = SegmentFor(hash);
  const auto span = std::ptrdiff_t{1} << (depth_ - segment->depth);
  const auto begin = directory_.begin() + (&SegmentFor(hash) - directory_.data()) / span * span;
  std::fill(begin, begin + span / 2, lower);
  std::fill(begin + span / 2, begin + span, upper);
  FreeSegment(segment);
}

void FieldIndex::Split(uint32_t hash) {
  Segment* const segment = SegmentFor(hash);
  if (segment->depth == depth_) {
    std::vector<Segment*> deeper(directory_.size() * 2);
    for (size_t i = 0; i < deeper.size(); ++i) deeper[i] = directory_[i / 2];
    directory_.swap(deeper);
    ++depth_;
  }
  const std::span<const Place> places(segment->places(), segment->capacity);
  const auto half_of = [segment](Place place) { return place.hash >> (31 - segment->depth) & 1; };
  const auto new_half = [&](size_t count) {
    return NewSegment(sizeof(Segment) + (count + count / 4) * sizeof(Place), segment->depth + 1);
  };
  size_t upper = 0;
  // Count the entries that go to the upper half. An empty place has hash 0, so it is not counted.
  for (const Place place : places) upper += half_of(place);
  Segment* const halves[2] = {new_half(segment->count - upper), new_half(upper)};
  for (const Place place : places) {
    if (place.position_plus_1 != 0) Put(halves[half_of(place)], place);
  }
  Replace(hash, halves[0], halves[1]);
}

void FieldIndex::GrowFor(uint32_t hash) {
  Segment* segment = SegmentFor(hash);
  if (!Full(segment->count, segment->capacity)) return;
  // Split a large segment. But if the directory is already large compared with count_, hashes are
  // colliding, so grow the segment instead.
  if (segment->bytes() >= kSplitBytes && segment->depth < kDepthMax &&
      directory_.size() <= 64 + count_ / 64) {
    Split(hash);
    segment = SegmentFor(hash);
    if (!Full(segment->count, segment->capacity)) return;
  }
  Resize(hash, segment->bytes() + 1);
}

void FieldIndex::Resize(uint32_t hash, size_t bytes) {
  Segment* const segment = SegmentFor(hash);
  Segment* resized = NewSegment(bytes, segment->depth);
  for (uint32_t i = 0; i < segment->capacity; ++i) {
    if (segment->places()[i].position_plus_1 != 0) Put(resized, segment->places()[i]);
  }
  Replace(hash, resized, resized);
}

void FieldIndex::Insert(uint32_t hash, uint32_t position) {
  GrowFor(hash);
  Put(SegmentFor(hash), {position + 1, hash});
  ++count_;
}

void FieldIndex::Erase(uint32_t hash, uint32_t position) {
  Place* gone = PlaceOf(hash, position);
  Segment* segment = SegmentFor(hash);
  // Backward-shift deletion: a probe stops at an empty place, so move later entries of the probe
  // sequence into the gap.
  auto gap = static_cast<uint32_t>(gone - segment->places());
  for (uint32_t i = segment->Next(gap); segment->places()[i].position_plus_1 != 0;
       i = segment->Next(i)) {
    const uint32_t home = segment->HomeOf(segment->places()[i].hash);
    if (segment->Steps(home, i) < segment->Steps(gap, i)) continue;
    segment->places()[gap] = segment->places()[i];
    gap = i;
  }
  segment->places()[gap] = {0, 0};
  --segment->count;
  --count_;
  if (segment->count < segment->capacity / 4 && segment->bytes() > kSegmentBytesMin)
    Resize(hash, segment->bytes() / 2);
}

void FieldIndex::Move(uint32_t hash, uint32_t from, uint32_t to) {
  PlaceOf(hash, from)->position_plus_1 = to + 1;
}

void FieldIndex::Defrag(Mover& mover) {
  mover.Parts(directory_.size(), [&](size_t i) {
    if (i == 0) mover.Buffer(directory_);
    const auto hash = static_cast<uint32_t>(uint64_t{i} << (32 - depth_));
    const bool seen = i > 0 && directory_[i] == directory_[i - 1];
    if (!seen && mover.Wants(directory_[i])) Resize(hash, directory_[i]->bytes());
  });
}

}  // namespace kiwi::keyspace
