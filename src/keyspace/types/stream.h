// A stream: its entries, packed in leaves, its last id and counters, and its consumer groups.
// Copies are cheap, because the parts are copied on write.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/mover.h"
#include "keyspace/settings.h"
#include "keyspace/types/cow.h"
#include "keyspace/types/sorted_chunks.h"
#include "keyspace/types/stream_group.h"
#include "keyspace/types/stream_leaf.h"
#include "keyspace/types/stream_producers.h"

namespace kiwi::keyspace {

// Selects up to `limit` entries with ids in [from, to], starting from the last if `reverse` is set.
struct StreamRange {
  StreamId from;
  StreamId to = StreamId::Max();
  uint64_t limit = UINT64_MAX;
  bool reverse = false;
};

// The entries of a stream, ordered by id.
class StreamEntries {
 public:
  uint64_t size() const { return size_; }
  size_t leaf_count() const { return leaves_.size(); }
  size_t memory_bytes() const { return leaves_.memory_bytes() + leaf_bytes_; }

  uint64_t Count(const StreamRange& range) const;
  void ForEach(const StreamRange& range, FunctionRef<void(const StreamEntry&)> visit) const;
  // Returns the id of the first or last entry, or 0-0 if there is none.
  StreamId Edge(bool last) const;
  // Returns the id up to which entries must be removed to free `bytes`, or 0-0 if that is 0. The
  // result may differ between nodes.
  StreamId LastIdToFree(size_t bytes) const;
  void ForEachLeaf(FunctionRef<void(const StreamLeaf&)> visit) const;

 protected:
  friend class StreamLookup;
  struct FirstId {
    StreamId operator()(const Cow<StreamLeaf>& leaf) const { return leaf->first(); }
  };
  using Leaves = SortedChunks<Cow<StreamLeaf>, FirstId>;

  static size_t BytesOf(const StreamLeaf& leaf);

  Leaves leaves_;  // Every leaf but the first has a live entry.
  uint64_t size_ = 0;
  size_t leaf_bytes_ = 0;
};

// Finds stream entries by id. Each search resumes where the last one ended, so looking up ids in
// ascending order is cheap. The stream must not change while this object is in use.
class StreamLookup {
 public:
  explicit StreamLookup(const StreamEntries& entries) : entries_(entries) {}
  const StreamEntry* Find(StreamId id);  // null if missing; valid until the next call

 private:
  const StreamEntries& entries_;
  const StreamLeaf* leaf_ = nullptr;
  std::optional<LeafReader> reader_;  // reads leaf_, positioned after entry_
  StreamEntry entry_;
};

// Specifies which of the oldest entries XTRIM removes: those that exceed a maximum length, or those
// below a minimum id.
struct StreamTrim {
  enum class By : uint8_t { kNothing, kLength, kId };
  By by = By::kNothing;
  uint64_t length = 0;       // entries to keep
  StreamId id;               // lowest id to keep
  bool approximate = false;  // If true, only whole leaves are removed.
  uint64_t limit = 0;        // maximum entries to remove; 0 for no limit
};

class Stream : public StreamEntries {
 public:
  // Maximum size of one entry, as in Redis.
  static constexpr size_t kEntryBytesMax = size_t{1} << 30;

  struct GroupName {
    std::string_view operator()(const Cow<StreamGroup>& group) const { return group->name; }
  };
  using Groups = SortedChunks<Cow<StreamGroup>, GroupName>;

  StreamId last_id;         // id of the last entry that was ever added
  StreamId max_deleted_id;  // highest id that XDEL removed
  uint64_t entries_added = 0;

  StreamId first_entry() const { return first_entry_; }  // 0-0 if the stream is empty
  StreamId last_entry() const { return last_entry_; }

  // `id` must exceed last_id. `fields` alternates names and values.
  void Add(StreamId id, std::span<const std::string_view> fields, const KeyspaceOptions& options);
  bool Remove(StreamId id);
  // Returns true if Trim would remove an entry.
  bool Trims(const StreamTrim& trim) const;
  // Removes the oldest entries and returns their number. If many leaves are removed, they are moved
  // to *garbage, so that the caller can free them in the background.
  uint64_t Trim(const StreamTrim& trim, std::shared_ptr<void>* garbage);
  // Validates a leaf from untrusted input, and appends it. Returns false if it is malformed.
  bool LoadLeaf(StreamId first, uint32_t live, uint32_t deleted, std::string_view block);

  const Groups& groups() const { return groups_; }
  const StreamGroup* FindGroup(std::string_view name) const;  // null if not found
  // Returns false if the name is taken.
  bool AddGroup(StreamGroup group);
  // Calls change(StreamGroup&) on an existing group, and updates the memory accounting.
  template <typename Change>
  void ChangeGroup(std::string_view name, Change change) {
    StreamGroup& group = groups_.Change(name)->Own();
    const size_t before = group.memory_bytes();
    change(group);
    group_bytes_ += group.memory_bytes() - before;
  }
  // Ids by group. Keying by address avoids comparing names, which may be long.
  using IdsByGroup = std::unordered_map<const StreamGroup*, std::vector<StreamId>>;
  // Removes pending entries. The stream's groups must not have changed since `ids` was filled.
  void RemovePending(const IdsByGroup& ids);
  // Removes an existing group and returns it, so that the caller can free it in the background.
  std::shared_ptr<void> RemoveGroup(std::string_view name);
  // Applies `convert` to every timestamp in the groups.
  void ConvertTimes(FunctionRef<int64_t(int64_t)> convert);

  // Returns the deduplication state for XADD IDMP, or null if the stream has never had any.
  const StreamProducers* producers() const { return producers_ ? &**producers_ : nullptr; }
  // Returns the deduplication state for XADD IDMP, for modification. Creates it with `limits` if
  // necessary.
  StreamProducers& ChangeProducers(StreamProducers::Limits limits = {});

  // Returns how many entries were ever added up to and including `id`, or StreamGroup::kUnknown if
  // deletions make that impossible to tell.
  int64_t EntriesAddedUpTo(StreamId id) const;
  // Returns true if XDEL may have removed an entry at or after `id`.
  bool MayHaveGapsFrom(StreamId id) const {
    return size_ > 0 && max_deleted_id != StreamId() && id <= max_deleted_id;
  }
  // Advances the group's last_id and entries_read past `id`, which must be the next entry for the
  // group to read.
  void NoteRead(StreamGroup& group, StreamId id) const;
  // Returns how many of the stream's entries the group has not read yet, if that is known.
  std::optional<int64_t> Lag(const StreamGroup& group) const;
  // Returns the lag according to the counters. Unlike Lag, it includes trimmed entries, and may be
  // any number if a client has set a counter.
  std::optional<int64_t> CountedLag(const StreamGroup& group) const;

  size_t memory_bytes() const {
    return StreamEntries::memory_bytes() + groups_.memory_bytes() + group_bytes_ +
           (producers_ ? (*producers_)->memory_bytes() : 0);
  }
  void Defrag(Mover& mover);
  void Save(ValueSink& out) const;
  bool Load(ValueSource& in);  // Returns false if the input is malformed.
  // A plain copy shares its parts with this stream, and takes its memory only at later writes. This
  // copy takes it at once.
  Stream DeepCopy() const;

 private:
  void SaveGroupsAndProducers(ValueSink& out) const;
  bool LoadGroupsAndProducers(ValueSource& in);
  // Returns true if entries may have been deleted from the middle.
  bool HasGaps() const { return max_deleted_id != StreamId() && max_deleted_id >= first_entry_; }
  uint64_t TrimLeaf(const StreamTrim& trim);

  StreamId first_entry_;
  StreamId last_entry_;
  Groups groups_;
  size_t group_bytes_ = 0;
  std::optional<Cow<StreamProducers>> producers_;
};

}  // namespace kiwi::keyspace
