#include "keyspace/types/large_list.h"

#include <algorithm>
#include <cstring>
#include <new>
#include <utility>
#include <vector>

#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

// Limit for blocks of several elements, so that a chunk with its header fills 4 KiB.
constexpr size_t kBlockMax = 4096 - sizeof(ListChunk);
constexpr size_t kJoinedMax = kBlockMax * 3 / 4;

void SaveChunks(const ListChunks& chunks, ValueSink& out) {
  out.AppendVarint(chunks.chunk_count());
  for (ListChunks::Place place; !chunks.AtEnd(place); place = chunks.Next(place)) {
    out.AppendString(chunks.At(place).list().block());
  }
}

class ListImage final : public ValueImage {
 public:
  explicit ListImage(const ListChunks& chunks) : chunks_(chunks) {}
  void Save(ValueSink& out) override { SaveChunks(chunks_, out); }

 private:
  const ListChunks chunks_;
};

}  // namespace

// --- chunks ---

ListChunk* ListChunk::New(std::string_view block) {
  auto* const chunk = new (Allocate(sizeof(ListChunk) + block.size())) ListChunk(block.size());
  block.copy(chunk->bytes(), block.size());
  return chunk;
}

ListChunk* ListChunk::Resize(ListChunk* chunk, size_t size) {
  const size_t bytes = AllocationSize(sizeof(ListChunk) + size);
  if (bytes != chunk->memory_bytes()) {
    ListChunk* const old = chunk;
    chunk = new (Allocate(bytes)) ListChunk(size);
    std::memcpy(chunk->bytes(), old->bytes(), std::min<size_t>(size, old->size_));
    Free(old);
  }
  chunk->size_ = static_cast<uint32_t>(size);
  return chunk;
}

ListChunk* ListChunk::Apply(ListChunk* chunk, const PackedList::Change& change) {
  const size_t size = change.new_size();
  if (size > chunk->size_) chunk = Resize(chunk, size);
  change.Apply(chunk->bytes());
  return size < chunk->size_ ? Resize(chunk, size) : chunk;
}

size_t EraseEqualFrom(PackedList list, std::string_view element, size_t limit, bool from_end,
                      std::string* rest) {
  size_t equal = 0;
  list.ForEach(0, list.size(), [&](std::string_view other) { equal += other == element; });
  const size_t erased = std::min(equal, limit);
  if (erased == 0) return 0;
  // Erase `erased` matches, starting with match number `first`.
  const size_t first = from_end ? equal - erased : 0;
  size_t seen = 0;
  list.ForEach(0, list.size(), [&](std::string_view other) {
    const bool gone = other == element && seen >= first && seen < first + erased;
    seen += other == element;
    if (!gone) rest->append(other);
  });
  return erased;
}

// --- changes ---

void LargeList::Change(const Place& place, size_t at, size_t removed, std::string_view packed,
                       size_t added) {
  const PackedList::Change change(chunks_.At(place).list(), at, removed, packed, added);
  chunks_.Put(place, ListChunk::Apply(chunks_.Take(place), change));
}

bool LargeList::JoinWithNext(const Place& place) {
  const Place next = chunks_.Next(place);
  if (chunks_.AtEnd(next)) return false;
  const PackedList upper = chunks_.At(next).list();
  const PackedList lower = chunks_.At(place).list();
  if (lower.block().size() + upper.block().size() > kJoinedMax) return false;
  Change(place, lower.size(), 0, upper.elements(), upper.size());
  chunks_.Erase(next);
  return true;
}

void LargeList::JoinWithNeighbour(const Place& place) {
  Place before = place;
  if (!chunks_.Retreat(&before) || !JoinWithNext(before)) JoinWithNext(place);
}

void LargeList::Insert(size_t rank, std::string_view element) {
  const auto fits = [&](const Place& place) {
    return chunks_.At(place).list().block().size() + element.size() <= kBlockMax;
  };
  const auto add_chunk = [&](const Place& before) {
    chunks_.Insert(before, ListChunk::New(PackedList::Make(element, 1)));
  };
  if (size() == 0) return add_chunk({});
  Place place = rank == size() ? chunks_.Last() : chunks_.Find(rank);
  size_t at = rank - place.first;
  if (fits(place)) return Change(place, at, 0, element, 1);
  if (rank == size()) return add_chunk(chunks_.Next(place));
  if (at > 0) {  // the block splits there
    const PackedList list = chunks_.At(place).list();
    const size_t offset = list.OffsetOf(at);
    const std::string tail = PackedList::Make(list.elements().substr(offset), list.size() - at);
    Change(place, at, list.size() - at, {}, 0);
    if (fits(place)) {
      Change(place, at, 0, element, 1);
      chunks_.Insert(chunks_.Next(place), ListChunk::New(tail));
      return;
    }
    place = chunks_.Insert(chunks_.Next(place), ListChunk::New(tail));
    if (fits(place)) return Change(place, 0, 0, element, 1);
    return add_chunk(place);
  }
  Place before = place;
  if (!chunks_.Retreat(&before) || !fits(before)) return add_chunk(place);
  Change(before, chunks_.At(before).count(), 0, element, 1);
}

void LargeList::Replace(size_t rank, std::string_view element) {
  const Place place = chunks_.Find(rank);
  const PackedList list = chunks_.At(place).list();
  const size_t at = rank - place.first;
  if (list.size() == 1) {  // The old element may have been oversized.
    Change(place, at, 1, element, 1);
    return JoinWithNeighbour(place);
  }
  if (list.block().size() - list.At(at).size() + element.size() <= kBlockMax) {
    return Change(place, at, 1, element, 1);
  }
  Change(place, at, 1, {}, 0);
  Insert(rank, element);
}

ListChunks LargeList::Erase(size_t begin, size_t end) {
  ListChunks cut;
  Place place = chunks_.Find(begin);
  const size_t at = begin - place.first;
  const size_t count = chunks_.At(place).count();
  if (end - place.first < count || (at > 0 && end - place.first == count)) {
    Change(place, at, end - begin, {}, 0);
    // Do not merge at the ends, where pushes and pops would split the chunk again.
    if (place.first > 0 && place.first + count - (end - begin) < size()) JoinWithNeighbour(place);
    return cut;
  }
  if (end - place.first == count && chunks_.At(place).memory_bytes() <= 4096) {
    chunks_.Erase(place);
    return cut;
  }
  size_t left = end - begin;
  if (at > 0) {
    Change(place, at, count - at, {}, 0);
    left -= count - at;
    place = chunks_.Next(place);
  }
  cut = chunks_.Cut(place);
  if (left == cut.size()) return cut;
  const Place kept = cut.Find(left);
  ListChunks tail = cut.Cut(kept);
  chunks_.Append(std::move(tail));
  if (left > kept.first) {
    const Place first = chunks_.Find(begin);
    Change(first, 0, left - kept.first, {}, 0);
  }
  if (begin > 0) JoinWithNext(chunks_.Find(begin - 1));
  return cut;
}

bool LargeList::Pop(bool last, FunctionRef<void(std::string_view)> show) {
  const Place place = last ? chunks_.Last() : Place{};
  const PackedList list = chunks_.At(place).list();
  if (list.size() == 1) return false;
  const PackedList::Change change(list, last ? list.size() - 1 : 0, 1, {}, 0);
  show(change.removed());
  chunks_.Put(place, ListChunk::Apply(chunks_.Take(place), change));
  return true;
}

size_t LargeList::EraseEqual(std::string_view element, size_t limit, bool from_end) {
  size_t erased = 0;
  Place place = from_end ? chunks_.Last() : Place{};
  for (bool more = true; more && erased < limit;) {
    const PackedList list = chunks_.At(place).list();
    std::string rest;
    const size_t here = EraseEqualFrom(list, element, limit - erased, from_end, &rest);
    erased += here;
    const size_t first = place.first;
    const size_t count = list.size() - here;
    if (here > 0 && count == 0) {
      place = chunks_.Erase(place);
    } else {
      if (here > 0) Change(place, 0, list.size(), rest, count);
      // Join the block with its neighbour that was searched before it.
      Place lower = place;
      const bool has_neighbour = from_end || chunks_.Retreat(&lower);
      const bool joined = here > 0 && has_neighbour && JoinWithNext(lower);
      if (joined && (from_end || first + count < size())) {
        place = chunks_.Find(from_end ? first : first + count);
      } else if (joined) {
        break;
      } else if (!from_end) {
        place = chunks_.Next(place);
      }
    }
    more = from_end ? chunks_.Retreat(&place) : !chunks_.AtEnd(place);
  }
  return erased;
}

// --- checkpoints ---

void LargeList::Save(ValueSink& out) const { SaveChunks(chunks_, out); }

std::unique_ptr<ValueImage> LargeList::Capture(Keyspace&) {
  return std::make_unique<ListImage>(chunks_);
}

LargeList* LargeList::Load(int home, ValueSource& in) {
  uint64_t count = 0;
  if (!in.GetVarint(&count) || count == 0) return nullptr;
  auto list = std::make_unique<LargeList>(home);
  for (; count > 0; --count) {
    std::string_view block;
    if (!in.GetString(&block) || block.size() > UINT32_MAX) return nullptr;
    const PackedList packed(block);
    if (!packed.Valid() || (packed.size() > 1 && block.size() > kBlockMax)) return nullptr;
    list->chunks_.PushBack(ListChunk::New(block));
  }
  return list.release();
}

}  // namespace kiwi::keyspace
