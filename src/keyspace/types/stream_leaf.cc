#include "keyspace/types/stream_leaf.h"

#include <utility>

#include "keyspace/memory.h"
#include "keyspace/types/listpack.h"

namespace kiwi::keyspace {
namespace {

constexpr int64_t kDeleted = 1;
constexpr int64_t kSameNames = 2;
constexpr size_t kFrameBytes = 7;      // a listpack's size, count and end byte
constexpr int64_t kFixedElements = 3;  // an entry's flags and the two parts of its id

int64_t Distance(uint64_t from, uint64_t to) { return static_cast<int64_t>(to - from); }

uint32_t ShortOffset(size_t at) { return at <= UINT32_MAX ? static_cast<uint32_t>(at) : 0; }

// Returns the text of the element at `at`, and advances past it. Only Load meets invalid blocks.
[[gnu::always_inline]] inline std::string_view TakeValidText(const char*& at,
                                                             StringScratch& digits) {
  const std::string_view element(at, SizeOfElement(at));
  at += element.size();
  const auto first = static_cast<uint8_t>(element.front());
  if (first >= kElementString6 && first < kElementInt13) return element.substr(1);
  return ElementText(element, digits);
}

}  // namespace

void StreamEntry::ForEach(
    FunctionRef<void(std::string_view field, std::string_view value)> visit) const {
  const char* names = names_.data();
  const char* values = values_.data();
  StringScratch name_digits;
  StringScratch value_digits;
  for (uint64_t i = 0; i < field_count; ++i) {
    const std::string_view name =
        own_names_ ? TakeValidText(values, name_digits) : TakeValidText(names, name_digits);
    visit(name, TakeValidText(values, value_digits));
  }
}

// --- the leaf ---

StreamLeaf::StreamLeaf(StreamId id, std::span<const std::string_view> fields) : first_(id) {
  AppendNumber(static_cast<int64_t>(fields.size() / 2), &block_);
  for (size_t i = 0; i < fields.size(); i += 2) AppendElement(fields[i], &block_);
  AppendNumber(0, &block_);
  first_at_ = ShortOffset(block_.size());
  elements_bytes_ = BytesInListpack(block_);
  Append(id, fields);
}

size_t StreamLeaf::listpack_bytes() const {
  return kFrameBytes + ListpackNumberBytes(live_) + ListpackNumberBytes(deleted_) + elements_bytes_;
}

size_t StreamLeaf::memory_bytes() const {
  return block_.capacity() < sizeof(std::string) / 2 ? 0 : AllocationSize(block_.capacity() + 1);
}

bool StreamLeaf::HasNames(std::span<const std::string_view> fields) const {
  const LeafReader reader(*this);
  if (reader.name_count_ != fields.size() / 2) return false;
  std::string_view names = reader.names_;
  std::string_view name;
  StringScratch digits;
  for (size_t i = 0; i < fields.size(); i += 2) {
    if (!TakeElement(&names, &name) || ElementText(name, digits) != fields[i]) return false;
  }
  return true;
}

void StreamLeaf::Append(StreamId id, std::span<const std::string_view> fields) {
  const bool same = HasNames(fields);
  const auto count = static_cast<int64_t>(fields.size() / 2);
  const size_t begin = block_.size();
  const size_t capacity = block_.capacity();
  AppendNumber(same ? kSameNames : 0, &block_);
  AppendNumber(Distance(first_.ms, id.ms), &block_);
  AppendNumber(Distance(first_.seq, id.seq), &block_);
  if (!same) AppendNumber(count, &block_);
  for (size_t i = same ? 1 : 0; i < fields.size(); i += same ? 2 : 1) {
    AppendElement(fields[i], &block_);
  }
  AppendNumber(kFixedElements + (same ? count : 2 * count + 1), &block_);
  elements_bytes_ += BytesInListpack(std::string_view(block_).substr(begin));
  // If std::string has just grown, it has doubled its capacity. Shrink it to the smallest size
  // class that fits.
  if (block_.capacity() > capacity) {
    std::string fitting;
    fitting.reserve(AllocationSize(block_.size() + 1) - 1);
    block_ = std::move(fitting.append(block_));
  }
  last_ = id;
  last_at_ = ShortOffset(begin);
  ++live_;
}

void StreamLeaf::Remove(const StreamEntry& entry) {
  block_[entry.flags_at_] = static_cast<char>(block_[entry.flags_at_] | kDeleted);
  --live_;
  ++deleted_;
}

void StreamLeaf::BeginAt(const StreamEntry& entry) { first_at_ = ShortOffset(entry.flags_at_); }

bool StreamLeaf::Load(StreamId first, uint32_t live, uint32_t deleted, std::string_view block) {
  first_ = first;
  block_ = block;
  first_at_ = last_at_ = 0;
  elements_bytes_ = BytesInListpack(block);
  LeafReader reader(*this);
  if (reader.name_count_ == 0) return false;
  first_at_ = ShortOffset(block.size() - reader.left_.size());
  StreamId last_live;
  StreamEntry entry;
  while (reader.NextOfAll(&entry)) {
    if (entry.id < first || entry.id <= last_live) return false;
    last_ = entry.id;
    if (!entry.deleted_) last_live = entry.id;
    ++(entry.deleted_ ? deleted_ : live_);
  }
  last_at_ = ShortOffset(entry.flags_at_);
  return reader.valid_ && live_ == live && deleted_ == deleted;
}

// --- reading ---

LeafReader::LeafReader(const StreamLeaf& leaf) : leaf_(leaf), left_(leaf.block_) {
  int64_t count = 0;
  std::string_view name;
  valid_ = TakeNumber(&left_, &count) && count > 0;
  names_ = left_;
  if (leaf.first_at_ != 0) {
    left_ = leaf.block().substr(leaf.first_at_);
    name_count_ = static_cast<uint64_t>(count);
    return;
  }
  for (int64_t i = 0; valid_ && i < count; ++i) valid_ = TakeElement(&left_, &name);
  int64_t end = 0;
  valid_ = valid_ && TakeNumber(&left_, &end) && end == 0;
  if (valid_) name_count_ = static_cast<uint64_t>(count);
}

bool LeafReader::NextOfAll(StreamEntry* entry) {
  if (!valid_ || left_.empty()) return false;
  valid_ = false;
  entry->flags_at_ = leaf_.block_.size() - left_.size();
  // StreamLeaf::Remove changes the flags in place, so they must be encoded in one byte.
  if (static_cast<uint8_t>(left_[0]) > (kDeleted | kSameNames)) return false;
  int64_t flags = 0;
  int64_t ms = 0;
  int64_t seq = 0;
  if (!TakeNumber(&left_, &flags) || !TakeNumber(&left_, &ms) || !TakeNumber(&left_, &seq)) {
    return false;
  }
  entry->deleted_ = (flags & kDeleted) != 0;
  entry->own_names_ = (flags & kSameNames) == 0;
  entry->id = {leaf_.first_.ms + static_cast<uint64_t>(ms),
               leaf_.first_.seq + static_cast<uint64_t>(seq)};
  auto count = static_cast<int64_t>(name_count_);
  if (entry->own_names_ && (!TakeNumber(&left_, &count) || count < 0)) return false;
  entry->field_count = static_cast<uint64_t>(count);
  entry->names_ = names_;
  entry->values_ = left_;
  if (entry->flags_at_ == leaf_.last_at_) {
    left_ = {};
    valid_ = true;
    return true;
  }
  std::string_view element;
  for (int64_t i = 0; i < count; ++i) {
    if (entry->own_names_ && !TakeElement(&left_, &element)) return false;
    if (!TakeElement(&left_, &element)) return false;
  }
  int64_t elements = 0;
  if (!TakeNumber(&left_, &elements)) return false;
  valid_ = elements == kFixedElements + (entry->own_names_ ? 2 * count + 1 : count);
  return valid_;
}

}  // namespace kiwi::keyspace
