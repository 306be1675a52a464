// A leaf holds consecutive entries of a stream, packed into one block. The block has the same
// elements as the listpack that Redis would use, but omits Redis's two counters (live and deleted
// entries) and the length that trails each element. The leaf also tracks how large Redis's listpack
// would be, so that it fills up at exactly the same point, and approximate trimming removes the
// same entries as in Redis.
//
// A block starts with the field names of its first entry: their count, the names, and a 0. Each
// entry then consists of flags, two numbers for its id relative to the first id, its values, and
// its element count. If an entry's field names differ from the first entry's, a field count follows
// its id, and each name precedes its value.
//
// Each entry's id is at least the leaf's first id, and above the ids of all live entries before it.
// It may be below the id of an earlier deleted entry, because XSETID can lower the stream's last id
// after a deletion.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/mover.h"
#include "keyspace/types/stream_id.h"

namespace kiwi::keyspace {

// A view of one entry. Valid until its leaf changes.
class StreamEntry {
 public:
  StreamId id;
  uint64_t field_count = 0;

  void ForEach(FunctionRef<void(std::string_view field, std::string_view value)> visit) const;

 private:
  friend class LeafReader;
  friend class StreamLeaf;
  bool deleted_ = false;
  bool own_names_ = false;
  size_t flags_at_ = 0;  // offset in the block
  std::string_view names_;
  std::string_view values_;  // interleaved with names if own_names_
};

class StreamLeaf {
 public:
  StreamLeaf() = default;
  // Creates a leaf with one entry. `fields` alternates names and values.
  StreamLeaf(StreamId id, std::span<const std::string_view> fields);

  StreamId first() const { return first_; }
  StreamId last() const { return last_; }        // last appended id; no live id is greater
  uint32_t live() const { return live_; }        // entries that are not deleted
  uint32_t deleted() const { return deleted_; }  // entries marked deleted but still in the block
  std::string_view block() const { return block_; }
  size_t listpack_bytes() const;  // size of the equivalent Redis listpack
  size_t memory_bytes() const;    // memory of the block

  // The id must be above first() and above all live entries.
  void Append(StreamId id, std::span<const std::string_view> fields);
  void Remove(const StreamEntry& entry);  // `entry` must belong to this leaf
  // Lets readers begin at `entry`, which must be the first entry of this leaf that is not deleted.
  void BeginAt(const StreamEntry& entry);
  // Fills the leaf from an untrusted block. Returns false if the block is malformed or does not
  // match the counts `live` and `deleted`.
  bool Load(StreamId first, uint32_t live, uint32_t deleted, std::string_view block);
  void Defrag(Mover& mover) { mover.Buffer(block_); }

 private:
  friend class LeafReader;

  bool HasNames(std::span<const std::string_view> fields) const;

  StreamId first_;
  StreamId last_;
  uint32_t live_ = 0;
  uint32_t deleted_ = 0;
  // The offsets of the first entry that may be live and of the last entry, or 0 if unknown. They
  // let a search pass an entry with any number of fields in constant time: such an entry fills its
  // leaf, so it is the last.
  uint32_t first_at_ = 0;
  uint32_t last_at_ = 0;
  size_t elements_bytes_ = 0;  // size that the block's elements would have in a listpack
  std::string block_;
};

// Reads the entries of a leaf, which must not change meanwhile.
class LeafReader {
 public:
  explicit LeafReader(const StreamLeaf& leaf);

  // Reads the next entry that is not deleted. Returns false at the end of the leaf.
  bool Next(StreamEntry* entry) {
    while (NextOfAll(entry)) {
      if (!entry->deleted_) return true;
    }
    return false;
  }

 private:
  friend class StreamLeaf;
  bool NextOfAll(StreamEntry* entry);

  const StreamLeaf& leaf_;
  std::string_view names_;
  uint64_t name_count_ = 0;
  std::string_view left_;
  bool valid_ = true;
};

}  // namespace kiwi::keyspace
