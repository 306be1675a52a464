#include "keyspace/types/packed_list.h"

#include <limits>

namespace kiwi::keyspace {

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
    // Comparisons rely on the canonical encoding.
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
  // A mark after the change moves with its element, unless it would land at the end, where it is
  // useless.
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

}  // namespace kiwi::keyspace
