#include "keyspace/types/list_value.h"

#include <algorithm>
#include <cstring>
#include <limits>
#include <new>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/thresholds.h"
#include "keyspace/memory.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

// --- the packed form ---

std::string PackedList::Make(std::string_view elements, size_t count) {
  const Header header = {static_cast<uint16_t>(count), 0, 0};
  std::string block(reinterpret_cast<const char*>(&header), sizeof(header));
  return block.append(elements);
}

bool PackedList::Valid() const {
  if (block_.size() <= kHeaderBytes) return false;
  const Header header = this->header();
  std::string_view rest = elements();
  const std::string_view all = rest;
  size_t count = 0;
  bool mark_found = false;
  StringScratch scratch;
  std::string packed;
  for (std::string_view element; !rest.empty(); ++count) {
    mark_found |= count == header.mark_index && all.size() - rest.size() == header.mark_offset;
    if (!TakeElement(&rest, &element)) return false;
    // Elements are compared by their packed bytes, so reject any encoding but the canonical one.
    packed.clear();
    AppendElement(ElementText(element, scratch), &packed);
    if (packed != element) return false;
  }
  mark_found |= count == header.mark_index && all.size() == header.mark_offset;
  return count == header.count && mark_found;
}

PackedList::Found PackedList::Find(size_t i) const {
  const Header header = this->header();
  Found found;
  if (header.mark_index <= i) found.mark = {header.mark_index, header.mark_offset};
  found.at = found.mark;
  if (i == header.count) {
    found.at = {i, block_.size() - kHeaderBytes};
    if (i - found.mark.index > kMarkDistance) found.mark = found.at;
    return found;
  }
  const char* const begin = elements().data();
  for (; found.at.index < i; ++found.at.index) {
    if (i - found.at.index == kMarkDistance) found.mark = found.at;
    found.at.offset += SizeOfElement(begin + found.at.offset);
  }
  return found;
}

PackedList::Change::Change(PackedList list, size_t at, size_t removed, std::string_view packed,
                           size_t added)
    : old_size_(list.block().size()), packed_(packed), header_(list.header()) {
  const Found found = list.Find(at);
  offset_ = found.at.offset;
  const std::string_view tail = list.ElementsFrom(offset_);
  std::string_view rest = tail;
  for (size_t i = 0; i < removed; ++i) Take(&rest);
  removed_ = tail.substr(0, tail.size() - rest.size());
  header_.count = static_cast<uint16_t>(header_.count - removed + added);
  Spot mark = found.mark;
  // The header's mark caches the index and offset of one element. If that element lies after the
  // changed range, keep the mark on it and adjust both values. Do not keep a mark at the end of the
  // block, where it saves no scanning.
  const size_t moved = header_.mark_index - removed + added;
  if (header_.mark_index >= at + removed && header_.mark_index > at && moved < header_.count) {
    mark = {moved, header_.mark_offset - removed_.size() + packed_.size()};
  }
  if (mark.offset > std::numeric_limits<uint16_t>::max()) mark = {};
  header_.mark_index = static_cast<uint16_t>(mark.index);
  header_.mark_offset = static_cast<uint16_t>(mark.offset);
}

void PackedList::Change::Apply(char* block) const {
  char* const at = block + kHeaderBytes + offset_;
  const size_t tail = old_size_ - kHeaderBytes - offset_ - removed_.size();
  std::memmove(at + packed_.size(), at + removed_.size(), tail);
  packed_.copy(at, packed_.size());
  std::memcpy(block, &header_, sizeof(header_));
}

// --- the large form ---

namespace {

// The size limit for a block of several elements, chosen so that a chunk with its header fills 4
// KiB.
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
  // Erase only the matches numbered [first, first + erased), counting from the head.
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
  if (at > 0) {  // Split the full block at the insertion point.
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
  // A block with a single element has no size limit. If the new element is smaller, the block may
  // now be small enough to merge with a neighbour.
  if (list.size() == 1) {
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
    // Do not merge the first or last chunk, because further pushes would soon split it again.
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
      // If the block has shrunk, try to merge it with the neighbour that has already been searched.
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

Body* LargeList::Clone(int home) const {
  auto* const clone = new LargeList(home);
  for (Place place; !chunks_.AtEnd(place); place = chunks_.Next(place))
    clone->chunks_.PushBack(chunks_.At(place).Copy());
  return clone;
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

// --- reading ---

ListReader::ListReader(const Object& object)
    : chunks_(object.encoding() == kListLarge
                  ? &static_cast<const LargeList&>(*object.body()).chunks()
                  : nullptr),
      packed_(object.value()) {}

std::string_view ListReader::At(size_t i, StringScratch& scratch) const {
  if (chunks_ == nullptr) return ElementText(packed_.At(i), scratch);
  const ListChunks::Place place = chunks_->Find(i);
  return ElementText(chunks_->At(place).list().At(i - place.first), scratch);
}

void ListReader::ForEach(size_t begin, size_t end, bool reverse,
                         FunctionRef<void(std::string_view)> visit) const {
  if (begin >= end) return;
  StringScratch scratch;
  std::vector<std::string_view> turned;
  // `first` is the position of the block's first element.
  const auto visit_block = [&](const PackedList& list, size_t first) {
    const size_t from = std::max(begin, first) - first;
    const size_t to = std::min(end - first, list.size());
    if (!reverse) {
      return list.ForEach(from, to,
                          [&](std::string_view element) { visit(ElementText(element, scratch)); });
    }
    turned.clear();
    list.ForEach(from, to, [&](std::string_view element) { turned.push_back(element); });
    for (size_t i = turned.size(); i > 0; --i) visit(ElementText(turned[i - 1], scratch));
  };
  if (chunks_ == nullptr) return visit_block(packed_, 0);
  ListChunks::Place place = chunks_->Find(reverse ? end - 1 : begin);
  if (reverse) {
    do {
      visit_block(chunks_->At(place).list(), place.first);
    } while (place.first > begin && chunks_->Retreat(&place));
  } else {
    for (; place.first < end; place = chunks_->Next(place)) {
      visit_block(chunks_->At(place).list(), place.first);
    }
  }
}

size_t ListReader::BytesOf(size_t begin, size_t end) const {
  if (chunks_ == nullptr || begin >= end) return packed_.block().size();
  size_t bytes = 0;
  for (auto place = chunks_->Find(begin); place.first < end; place = chunks_->Next(place)) {
    bytes += chunks_->At(place).memory_bytes();
  }
  return bytes;
}

void ListReader::FindEqual(size_t begin, size_t end, bool reverse, std::string_view text,
                           FunctionRef<bool(size_t)> visit) const {
  if (begin >= end) return;
  std::string element;
  AppendElement(text, &element);
  std::vector<size_t> found;
  // `first` is the position of the block's first element. Returns false to stop.
  const auto search = [&](const PackedList& list, size_t first) {
    found.clear();
    size_t position = std::max(begin, first);
    list.ForEach(position - first, std::min(end - first, list.size()), [&](std::string_view other) {
      if (other == element) found.push_back(position);
      ++position;
    });
    if (reverse) std::reverse(found.begin(), found.end());
    return std::all_of(found.begin(), found.end(), visit);
  };
  if (chunks_ == nullptr) {
    search(packed_, 0);
    return;
  }
  ListChunks::Place place = chunks_->Find(reverse ? end - 1 : begin);
  while (search(chunks_->At(place).list(), place.first)) {
    if (reverse) {
      if (place.first <= begin || !chunks_->Retreat(&place)) return;
    } else {
      place = chunks_->Next(place);
      if (place.first >= end) return;
    }
  }
}

// --- writing ---

ListWriter::ListWriter(Db& db, std::string_view key) : keyspace_(db.keyspace()), edit_(db, key) {
  KIWI_DCHECK(edit_.object() == nullptr || edit_.object()->type() == Type::kList, "another type");
}

LargeList* ListWriter::large() const {
  const Object* const object = edit_.object();
  const bool is_large = object != nullptr && object->encoding() == kListLarge;
  return is_large ? static_cast<LargeList*>(object->body()) : nullptr;
}

size_t ListWriter::size() const {
  return edit_.object() == nullptr ? 0 : ListReader(*edit_.object()).size();
}

void ListWriter::MakeLarge() {
  Object::Shape shape{.type = Type::kList, .encoding = kListLarge, .access = edit_.access()};
  ListChunks chunks;
  if (const Object* const object = edit_.object(); object != nullptr) {
    shape.expire_at_ms = object->expire_at_ms();
    chunks.PushBack(ListChunk::New(object->value()));
  }
  edit_.PutBody(shape, new LargeList(edit_.home(), std::move(chunks)));
}

bool ListWriter::ChangePacked(size_t at, size_t removed, std::string_view packed, size_t added) {
  const PackedList::Change change(PackedList(edit_.object()->value()), at, removed, packed, added);
  if (change.new_size() > kInlineValueMax) {
    MakeLarge();
    return false;
  }
  Apply(change);
  return true;
}

// Applies a change whose result is known to fit the packed encoding.
void ListWriter::Apply(const PackedList::Change& change) {
  const size_t old_size = edit_.object()->value().size();
  const Object::Shape shape = edit_.object()->shape();
  if (change.new_size() > old_size) {
    edit_.Reshape(shape, change.new_size());
    change.Apply(edit_.object()->mutable_value());
  } else {
    edit_.Touch();
    change.Apply(edit_.object()->mutable_value());
    if (change.new_size() < old_size) edit_.Reshape(shape, change.new_size());
  }
}

void ListWriter::ChangeLarge(FunctionRef<void(LargeList&)> change) {
  edit_.Touch();
  LargeList& list = *large();
  const auto before = static_cast<int64_t>(list.memory_bytes());
  change(list);
  edit_.AddBytes(static_cast<int64_t>(list.memory_bytes()) - before);
  if (list.size() == 0) return edit_.Remove();
  // Convert back to the packed encoding only when the list has shrunk to half the packed size
  // limit, so that a list near the limit does not convert back and forth.
  const PackedList first = list.chunks().At({}).list();
  const std::string_view block = first.block();
  if (first.size() < list.size() || block.size() > kInlineValueMax / 2) return;
  Object::Shape shape = edit_.object()->shape();
  shape.encoding = kListPacked;
  edit_.Put(shape, block);
}

void ListWriter::Insert(size_t position, std::string_view text) {
  const PackedElement packed(text);
  const std::string_view element = packed.bytes();
  if (edit_.object() == nullptr) {
    if (PackedList::kHeaderBytes + element.size() <= kInlineValueMax) {
      return edit_.Put({.type = Type::kList, .encoding = kListPacked, .access = edit_.access()},
                       PackedList::Make(element, 1));
    }
    MakeLarge();
  }
  if (large() == nullptr && ChangePacked(position, 0, element, 1)) return;
  ChangeLarge([&](LargeList& list) { list.Insert(position, element); });
}

void ListWriter::Replace(size_t position, std::string_view text) {
  const PackedElement packed(text);
  const std::string_view element = packed.bytes();
  if (large() == nullptr && ChangePacked(position, 1, element, 1)) return;
  ChangeLarge([&](LargeList& list) { list.Replace(position, element); });
}

void ListWriter::Erase(size_t begin, size_t end) {
  if (begin == end) return;
  if (end - begin == size()) return edit_.Remove();
  if (large() == nullptr) {
    ChangePacked(begin, end - begin, {}, 0);
    return;
  }
  ChangeLarge([&](LargeList& list) {
    ListChunks cut = list.Erase(begin, end);
    if (cut.size() == 0) return;
    keyspace_.impl().FreeBody(new LargeList(edit_.home(), std::move(cut)));
  });
}

void ListWriter::Pop(bool last, FunctionRef<void(std::string_view)> show) {
  StringScratch scratch;
  const auto show_text = [&](std::string_view packed) { show(ElementText(packed, scratch)); };
  bool popped = false;
  if (large() != nullptr) {
    ChangeLarge([&](LargeList& list) { popped = list.Pop(last, show_text); });
  } else if (const PackedList list(edit_.object()->value()); list.size() > 1) {
    const PackedList::Change change(list, last ? list.size() - 1 : 0, 1, {}, 0);
    show_text(change.removed());
    Apply(change);
    popped = true;
  }
  if (popped) return;
  const ListReader reader(*edit_.object());
  const size_t position = last ? reader.size() - 1 : 0;
  show(reader.At(position, scratch));
  Erase(position, position + 1);
}

size_t ListWriter::EraseEqual(std::string_view text, size_t limit, bool from_end) {
  if (edit_.object() == nullptr) return 0;
  const PackedElement packed(text);
  const std::string_view element = packed.bytes();
  size_t erased = 0;
  if (large() != nullptr) {
    // ChangeLarge always reports the key as changed, so check first that there is a match.
    bool found = false;
    ListReader(*edit_.object()).FindEqual(0, size(), from_end, text, [&](size_t) {
      found = true;
      return false;
    });
    if (!found) return 0;
    ChangeLarge([&](LargeList& list) { erased = list.EraseEqual(element, limit, from_end); });
    return erased;
  }
  const size_t count = size();
  std::string rest;
  erased = EraseEqualFrom(PackedList(edit_.object()->value()), element, limit, from_end, &rest);
  if (erased == count) {
    edit_.Remove();
  } else if (erased > 0) {
    ChangePacked(0, count, rest, count - erased);
  }
  return erased;
}

// --- the type's row ---

namespace {

std::string_view ListEncodingName(const Object& object) {
  return object.encoding() == kListPacked ? "listpack" : "quicklist";
}

bool IsValidInlineList(uint8_t encoding, std::string_view value) {
  return encoding == kListPacked && PackedList(value).Valid();
}

Body* LoadListValue(uint8_t encoding, int home, uint64_t /*hash_seed*/, ValueSource& in) {
  return encoding == kListLarge ? LargeList::Load(home, in) : nullptr;
}

void DigestList(const Object& object, Digest& digest) {
  digest.Add("list");
  const ListReader list(object);
  std::string bytes;
  uint64_t position = 0;
  list.ForEach(0, list.size(), /*reverse=*/false, [&](std::string_view element) {
    bytes.clear();
    PutFixed(&bytes, position++);
    digest.Add(bytes.append(element));
  });
}

ElementCursor NewListCursor(const Object& object, const ElementRange& range, Keyspace* /*hold*/) {
  const ListReader list(object);
  const auto visit_range = [range, end = std::min(range.end, list.size())](
                               const ListReader& from, FunctionRef<void(const Element&)> visit) {
    from.ForEach(range.begin, end, range.reverse, [&](std::string_view text) { visit({text}); });
  };
  if (list.chunks() == nullptr) {
    return {list.size(), [=](auto visit) { visit_range(list, visit); }};
  }
  const auto read_copy = [visit_range, chunks = *list.chunks()](auto visit) {
    visit_range(ListReader(chunks), visit);
  };
  return {list.size(), read_copy, /*is_held=*/true};
}

}  // namespace

const TypeSpec kListType = {.name = "list",
                            .encoding_name = ListEncodingName,
                            .valid_inside = IsValidInlineList,
                            .load = LoadListValue,
                            .digest = DigestList,
                            .cursor = NewListCursor};

}  // namespace kiwi::keyspace
