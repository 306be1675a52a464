#include "keyspace/types/list_value.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/thresholds.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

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

// Applies a change after which the list is still packed.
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
  // Convert back only well below the limit, to avoid flapping.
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
    // ChangeLarge raises the change event, so there must be something to erase.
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
