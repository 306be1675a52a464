#include "keyspace/types/stream.h"

#include <algorithm>
#include <deque>
#include <string>
#include <utility>
#include <vector>

#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

// If a trim removes more leaves than this, they are freed in the background.
constexpr size_t kFreedAtOnce = 64;

bool IsFull(const StreamLeaf& leaf, size_t bytes, const KeyspaceOptions& options) {
  size_t bytes_max = static_cast<size_t>(options.stream_node_max_bytes);
  if (bytes_max == 0 || bytes_max > Stream::kEntryBytesMax) bytes_max = Stream::kEntryBytesMax;
  if (leaf.listpack_bytes() + bytes >= bytes_max) return true;
  const int64_t entries_max = options.stream_node_max_entries;
  return entries_max > 0 && int64_t{leaf.live()} + leaf.deleted() >= entries_max;
}

// Returns true if the trim removes all of `leaf`, the first leaf of a stream with `size` entries.
bool RemovesWhole(const StreamTrim& trim, const StreamLeaf& leaf, uint64_t size) {
  return trim.by == StreamTrim::By::kLength ? size - leaf.live() >= trim.length
                                            : leaf.last() < trim.id;
}

// Holds saved groups in pieces, so that their reader can free them one by one.
class SavedStreamPieces final : public ValueSink {
 public:
  void Append(std::string_view bytes) override {
    constexpr size_t kSavedPieceBytes = 64 << 10;
    if (pieces_.empty() || pieces_.back().size() + bytes.size() > kSavedPieceBytes)
      pieces_.emplace_back();
    pieces_.back().append(bytes);
  }
  bool TakeNext(std::string* piece) {
    if (pieces_.empty()) return false;
    *piece = std::move(pieces_.front());
    pieces_.pop_front();
    return true;
  }

 private:
  std::deque<std::string> pieces_;
};

}  // namespace

// --- entries ---

size_t StreamEntries::BytesOf(const StreamLeaf& leaf) {
  return AllocationSize(Cow<StreamLeaf>::kNodeBytes) + FootprintOf(leaf.memory_bytes());
}

StreamId StreamEntries::LastIdToFree(size_t bytes) const {
  StreamId last;
  leaves_.VisitFrom(StreamId(), [&](const Cow<StreamLeaf>& leaf) {
    if (bytes == 0) return false;
    bytes -= std::min(bytes, BytesOf(*leaf));
    last = leaf->last();
    return true;
  });
  return last;
}

uint64_t StreamEntries::Count(const StreamRange& range) const {
  uint64_t count = 0;
  const Cow<StreamLeaf>* const begin = leaves_.AtOrBefore(range.from);
  leaves_.VisitFrom(begin == nullptr ? range.from : (*begin)->first(), [&](const auto& leaf) {
    if (leaf->first() > range.to || count >= range.limit) return false;
    if (leaf->first() >= range.from && leaf->last() <= range.to) {
      count += leaf->live();
      return true;
    }
    LeafReader reader(*leaf);
    for (StreamEntry entry; reader.Next(&entry) && entry.id <= range.to;) {
      count += entry.id >= range.from;
    }
    return true;
  });
  return std::min(count, range.limit);
}

void StreamEntries::ForEach(const StreamRange& range,
                            FunctionRef<void(const StreamEntry&)> visit) const {
  uint64_t left = range.limit;
  if (!range.reverse) {
    const Cow<StreamLeaf>* const begin = leaves_.AtOrBefore(range.from);
    return leaves_.VisitFrom(begin == nullptr ? range.from : (*begin)->first(), [&](const auto& l) {
      LeafReader reader(*l);
      for (StreamEntry entry; left > 0 && reader.Next(&entry);) {
        if (entry.id > range.to) return false;
        if (entry.id < range.from) continue;
        visit(entry);
        --left;
      }
      return left > 0;
    });
  }
  std::vector<StreamEntry> entries;
  leaves_.VisitBackFrom(range.to, [&](const auto& leaf) {
    entries.clear();
    LeafReader reader(*leaf);
    for (StreamEntry entry; reader.Next(&entry) && entry.id <= range.to;) {
      if (entry.id >= range.from) entries.push_back(entry);
    }
    for (; left > 0 && !entries.empty(); --left, entries.pop_back()) visit(entries.back());
    return left > 0 && leaf->first() > range.from;
  });
}

StreamId StreamEntries::Edge(bool last) const {
  StreamId id;
  ForEach({.limit = 1, .reverse = last}, [&](const StreamEntry& entry) { id = entry.id; });
  return id;
}

void StreamEntries::ForEachLeaf(FunctionRef<void(const StreamLeaf&)> visit) const {
  leaves_.ForEach([&](const Cow<StreamLeaf>& leaf) { visit(*leaf); });
}

const StreamEntry* StreamLookup::Find(StreamId id) {
  const auto advance = [&] {
    while (entry_.id < id) {
      if (!reader_->Next(&entry_)) return false;
    }
    return true;
  };
  // Continue in the current leaf if `id` lies ahead in it; otherwise look up the leaf again. Also
  // look it up if the current leaf runs out before `id`: a leaf that ends with deleted entries may
  // have an id range that overlaps the next leaf's.
  if (!reader_ || id < entry_.id || id > leaf_->last() || !advance()) {
    reader_.reset();
    const Cow<StreamLeaf>* const found = entries_.leaves_.AtOrBefore(id);
    if (found == nullptr) return nullptr;
    leaf_ = &**found;
    reader_.emplace(*leaf_);
    entry_ = {};
    if (!advance()) {
      reader_.reset();
      return nullptr;
    }
  }
  return entry_.id == id ? &entry_ : nullptr;
}

// --- changes ---

void Stream::Add(StreamId id, std::span<const std::string_view> fields,
                 const KeyspaceOptions& options) {
  size_t bytes = 0;
  for (const std::string_view field : fields) bytes += field.size();
  // If the last leaf starts at or after `id`, drop it to keep the leaves in order. This happens
  // only if trimming has emptied the leaf and XSETID has then lowered last_id, so no live entry is
  // lost.
  if (!leaves_.empty() && id <= leaves_.back()->first()) {
    const StreamId first = leaves_.back()->first();
    leaf_bytes_ -= BytesOf(*leaves_.back());
    leaves_.Erase(first);
  }
  if (leaves_.empty() || IsFull(*leaves_.back(), bytes, options)) {
    leaf_bytes_ += BytesOf(*leaves_.Insert(Cow(StreamLeaf(id, fields))));
  } else {
    StreamLeaf& leaf = leaves_.Change(leaves_.back()->first())->Own();
    leaf_bytes_ -= BytesOf(leaf);
    leaf.Append(id, fields);
    leaf_bytes_ += BytesOf(leaf);
  }
  if (++size_ == 1) first_entry_ = id;
  last_entry_ = last_id = id;
  ++entries_added;
}

bool Stream::Remove(StreamId id) {
  const Cow<StreamLeaf>* const found = leaves_.AtOrBefore(id);
  if (found == nullptr) return false;
  const StreamId first = (*found)->first();
  LeafReader reader(**found);
  StreamEntry entry;
  size_t live_before = 0;
  for (;; ++live_before) {
    if (!reader.Next(&entry)) return false;
    if (entry.id >= id) break;
  }
  if (entry.id != id) return false;
  if ((*found)->live() == 1) {
    leaf_bytes_ -= BytesOf(**found);
    leaves_.Erase(first);
  } else {
    StreamLeaf& leaf = leaves_.Change(first)->Own();
    // A queue deletes its oldest entries, which later searches should not have to pass.
    if (live_before == 0) leaf.BeginAt(entry);
    leaf.Remove(entry);
  }
  --size_;
  max_deleted_id = std::max(max_deleted_id, id);
  if (id == first_entry_) first_entry_ = Edge(/*last=*/false);
  if (id == last_entry_) last_entry_ = Edge(/*last=*/true);
  return true;
}

bool Stream::Trims(const StreamTrim& trim) const {
  if (size_ == 0 || trim.by == StreamTrim::By::kNothing) return false;
  const StreamLeaf& leaf = *leaves_.front();
  if (trim.approximate) {
    return (trim.limit == 0 || leaf.live() <= trim.limit) && RemovesWhole(trim, leaf, size_);
  }
  return trim.by == StreamTrim::By::kLength ? size_ > trim.length : first_entry_ < trim.id;
}

uint64_t Stream::Trim(const StreamTrim& trim, std::shared_ptr<void>* garbage) {
  if (trim.by == StreamTrim::By::kNothing) return 0;
  const uint64_t before = size_;
  size_t whole = 0;
  bool partly = false;
  leaves_.VisitFrom(StreamId(), [&](const Cow<StreamLeaf>& leaf) {
    const uint64_t live = leaf->live();
    if (trim.by == StreamTrim::By::kLength && size_ <= trim.length) return false;
    if (trim.limit > 0 && before - size_ + live > trim.limit) return false;
    if (!RemovesWhole(trim, *leaf, size_)) {
      partly = !trim.approximate;
      return false;
    }
    ++whole;
    size_ -= live;
    leaf_bytes_ -= BytesOf(*leaf);
    return true;
  });
  if (whole > 0) {
    Leaves removed = leaves_.TakeFirst(whole);
    if (whole > kFreedAtOnce) *garbage = std::make_shared<Leaves>(std::move(removed));
  }
  if (partly) size_ -= TrimLeaf(trim);
  if (size_ != before) first_entry_ = Edge(/*last=*/false);
  if (size_ == 0) last_entry_ = {};
  return before - size_;
}

uint64_t Stream::TrimLeaf(const StreamTrim& trim) {
  StreamLeaf& leaf = leaves_.Change(leaves_.front()->first())->Own();
  uint64_t removed = 0;
  LeafReader reader(leaf);
  for (StreamEntry entry; reader.Next(&entry); ++removed) {
    const bool stays =
        trim.by == StreamTrim::By::kLength ? size_ - removed <= trim.length : entry.id >= trim.id;
    if (stays) {
      leaf.BeginAt(entry);
      break;
    }
    leaf.Remove(entry);
  }
  return removed;
}

bool Stream::LoadLeaf(StreamId first, uint32_t live, uint32_t deleted, std::string_view block) {
  StreamLeaf leaf;
  if (first == StreamId() || !leaf.Load(first, live, deleted, block)) return false;
  if (live == 0 && !leaves_.empty()) return true;
  if (!leaves_.empty() && first <= std::max(leaves_.back()->first(), last_entry_)) return false;
  LeafReader reader(leaf);
  for (StreamEntry entry; reader.Next(&entry); ++size_) {
    if (size_ == 0) first_entry_ = entry.id;
    last_entry_ = entry.id;
  }
  leaf_bytes_ += BytesOf(leaf);
  leaves_.Insert(Cow(std::move(leaf)));
  return true;
}

// --- groups ---

const StreamGroup* Stream::FindGroup(std::string_view name) const {
  const Cow<StreamGroup>* const group = groups_.Find(name);
  return group == nullptr ? nullptr : &**group;
}

bool Stream::AddGroup(StreamGroup group) {
  if (groups_.Find(group.name) != nullptr) return false;
  group_bytes_ += group.memory_bytes();
  groups_.Insert(Cow(std::move(group)));
  return true;
}

void Stream::RemovePending(const IdsByGroup& ids) {
  if (ids.empty()) return;
  // Look up a single group by name, unless comparing its name takes longer than visiting them all.
  if (const auto& only = *ids.begin();
      ids.size() == 1 && only.first->name.size() < groups_.size()) {
    return ChangeGroup(only.first->name, [&](StreamGroup& group) {
      for (const StreamId id : only.second) group.RemovePending(id);
    });
  }
  groups_.ChangeEach([&](Cow<StreamGroup>& group) {
    const auto found = ids.find(&*group);
    if (found == ids.end()) return;
    StreamGroup& own = group.Own();
    group_bytes_ -= own.memory_bytes();
    for (const StreamId id : found->second) own.RemovePending(id);
    group_bytes_ += own.memory_bytes();
  });
}

std::shared_ptr<void> Stream::RemoveGroup(std::string_view name) {
  auto removed = std::make_shared<Cow<StreamGroup>>(*groups_.Find(name));
  group_bytes_ -= (*removed)->memory_bytes();
  groups_.Erase(name);
  return removed;
}

void Stream::ConvertTimes(FunctionRef<int64_t(int64_t)> convert) {
  groups_.ChangeEach([&](Cow<StreamGroup>& group) {
    group_bytes_ -= group->memory_bytes();
    group.Own().ConvertTimes(convert);
    group_bytes_ += group->memory_bytes();
  });
}

// Clients can set entries_added and entries_read to any value, so the arithmetic on them may wrap,
// as in Redis.
int64_t Stream::EntriesAddedUpTo(StreamId id) const {
  if (entries_added == 0) return 0;
  if (size_ == 0 && id <= last_id) return static_cast<int64_t>(entries_added);
  if (id != StreamId() && id < max_deleted_id) return StreamGroup::kUnknown;
  if (id == last_id) return static_cast<int64_t>(entries_added);
  // If there are no gaps, the remaining entries are exactly the most recently added ones.
  if (id > last_id || HasGaps() || id > first_entry_) return StreamGroup::kUnknown;
  return static_cast<int64_t>(entries_added - size_ + (id == first_entry_ ? 1 : 0));
}

void Stream::NoteRead(StreamGroup& group, StreamId id) const {
  if (id <= group.last_id) return;
  // Incrementing entries_read is right only if no entry was trimmed or deleted before the group
  // read it.
  const bool missed_none = group.last_id >= first_entry_ && !MayHaveGapsFrom(group.last_id);
  if (group.entries_read != StreamGroup::kUnknown && missed_none) {
    group.entries_read = static_cast<int64_t>(static_cast<uint64_t>(group.entries_read) + 1);
  } else if (entries_added > 0) {
    group.entries_read = EntriesAddedUpTo(id);
  }
  group.last_id = id;
}

std::optional<int64_t> Stream::Lag(const StreamGroup& group) const {
  const auto size = static_cast<int64_t>(size_);
  if (group.last_id < first_entry_ && max_deleted_id < first_entry_) return size;
  const std::optional<int64_t> counted = CountedLag(group);
  if (!counted || (*counted >= 0 && *counted <= size)) return counted;
  // The counters are wrong, so the lag is known only at either end of the stream.
  if (group.last_id < first_entry_) return size;
  return group.last_id >= last_entry_ ? std::optional<int64_t>(0) : std::nullopt;
}

std::optional<int64_t> Stream::CountedLag(const StreamGroup& group) const {
  if (entries_added == 0 || size_ == 0) return 0;
  int64_t read = group.entries_read;
  if (read == StreamGroup::kUnknown || MayHaveGapsFrom(group.last_id)) {
    read = EntriesAddedUpTo(group.last_id);
  }
  if (read == StreamGroup::kUnknown) return std::nullopt;
  return static_cast<int64_t>(entries_added - static_cast<uint64_t>(read));
}

StreamProducers& Stream::ChangeProducers(StreamProducers::Limits limits) {
  if (!producers_) producers_.emplace(StreamProducers()).Own().limits = limits;
  return producers_->Own();
}

// --- saving ---

void Stream::Defrag(Mover& mover) {
  leaves_.Defrag(mover, [&](Cow<StreamLeaf>& leaf) {
    StreamLeaf* const own = leaf.Defrag(mover);
    if (own == nullptr) return;
    leaf_bytes_ -= BytesOf(*own);
    own->Defrag(mover);
    leaf_bytes_ += BytesOf(*own);
  });
  groups_.Defrag(mover, [&](Cow<StreamGroup>& group) { group.Defrag(mover); });
  if (groups_.size() > Mover::kNestedMax) return;
  groups_.ForEachUnshared([&](Cow<StreamGroup>& group) {
    if (StreamGroup* const own = group.Unshared()) own->Defrag(mover);
  });
}

void Stream::Save(ValueSink& out) const {
  last_id.Save(out);
  max_deleted_id.Save(out);
  out.AppendVarint(entries_added);
  out.AppendVarint(leaves_.size());
  leaves_.ForEach([&](const Cow<StreamLeaf>& leaf) {
    leaf->first().Save(out);
    out.AppendVarint(leaf->live());
    out.AppendVarint(leaf->deleted());
    out.AppendString(leaf->block());
  });
  SaveGroupsAndProducers(out);
}

void Stream::SaveGroupsAndProducers(ValueSink& out) const {
  out.AppendVarint(groups_.size());
  groups_.ForEach([&](const Cow<StreamGroup>& group) { group->Save(out); });
  out.AppendVarint(producers_ ? 1 : 0);
  if (producers_) (*producers_)->Save(out);
}

bool Stream::Load(ValueSource& in) {
  uint64_t count = 0;
  if (!last_id.Load(in) || !max_deleted_id.Load(in) || !in.GetVarint(&entries_added)) return false;
  if (!in.GetVarint(&count)) return false;
  for (; count > 0; --count) {
    StreamId first;
    uint64_t live = 0;
    uint64_t deleted = 0;
    std::string_view block;
    if (!first.Load(in) || !in.GetVarint(&live) || !in.GetVarint(&deleted)) return false;
    if (live > UINT32_MAX || deleted > UINT32_MAX || !in.GetString(&block)) return false;
    if (!LoadLeaf(first, static_cast<uint32_t>(live), static_cast<uint32_t>(deleted), block)) {
      return false;
    }
  }
  return last_entry() <= last_id && LoadGroupsAndProducers(in);
}

bool Stream::LoadGroupsAndProducers(ValueSource& in) {
  uint64_t count = 0;
  if (!in.GetVarint(&count)) return false;
  for (; count > 0; --count) {
    StreamGroup group;
    if (!group.Load(in) || !AddGroup(std::move(group))) return false;
  }
  return in.GetVarint(&count) && (count == 0 || (count == 1 && ChangeProducers().Load(in)));
}

// Leaves are copied as they are, because loading them would validate every element.
Stream Stream::DeepCopy() const {
  Stream copy;
  copy.last_id = last_id;
  copy.max_deleted_id = max_deleted_id;
  copy.entries_added = entries_added;
  copy.first_entry_ = first_entry_;
  copy.last_entry_ = last_entry_;
  copy.size_ = size_;
  leaves_.ForEach([&copy](const Cow<StreamLeaf>& leaf) {
    Cow<StreamLeaf> own(*leaf);
    copy.leaf_bytes_ += BytesOf(*own);
    copy.leaves_.Insert(std::move(own));
  });
  SavedStreamPieces pieces;
  SaveGroupsAndProducers(pieces);
  ValueSource in([&pieces](std::string* piece) { return pieces.TakeNext(piece); });
  if (!copy.LoadGroupsAndProducers(in)) return *this;  // A logged COPY must not fail.
  return copy;
}

}  // namespace kiwi::keyspace
