// The sorted set type. A small sorted set is packed into one block, ordered by score and member
// (encoding "listpack"), and a larger one is a ZsetTree ("skiplist").
//
// Objects passed to this API must be of Type::kZset. Changes require the key's stripe lock in
// exclusive mode.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/zset_tree.h"

namespace kiwi::keyspace {

// --- the packed form ---
//
// A small sorted set is one block, ordered by score and member. Each entry consists of a varint
// length, the member and its score. An integral score is zigzag-encoded, doubled and stored as a
// varint, which is therefore even. Any other score is stored as a 1, followed by the 8 bytes of the
// double.

class PackedZset {
 public:
  // The location of a member's entry in the block. For a missing member, the offsets point to the
  // end of the block, and the rank equals the number of members.
  struct Place {
    bool found = false;
    size_t begin = 0;
    size_t end = 0;
    size_t rank = 0;
    double score = 0;
  };

  // `block` must be empty or valid.
  explicit PackedZset(std::string_view block) : block_(block) {}

  size_t size() const;
  Place Find(std::string_view member) const;
  // Returns all members with their scores. The member strings are views into the block.
  std::vector<ScoredMember> Items() const;
  // Returns a copy of the block with `item` added or its score updated. `old` must be
  // Find(item.member).
  std::string With(const ScoredMember& item, const Place& old) const;
  std::string Without(const Place& place) const;

  static std::string Pack(const std::vector<ScoredMember>& items);
  // Validates an untrusted block.
  static bool Valid(std::string_view block);

 private:
  const std::string_view block_;
};

// --- reader and writer ---

// The encodings of a sorted set. The numbers are part of the stored format.
enum ZsetEncoding : uint8_t {
  kZsetPacked = 0,      // a PackedZset
  kZsetPackedBlob = 1,  // the same block in a Blob
  kZsetTree = 2,        // a ZsetTree
};

// Reads a sorted set. Views stay valid until the set is changed.
class ZsetReader {
 public:
  explicit ZsetReader(const Object& object);

  size_t size() const { return tree_ != nullptr ? tree_->size() : items().size(); }
  std::optional<double> Score(std::string_view member) const;
  std::optional<size_t> Rank(std::string_view member) const;
  ScoredMember At(size_t rank) const { return tree_ != nullptr ? tree_->At(rank) : items()[rank]; }
  // Returns the number of members whose score is below `score`, or at most `score` if `and_equal`
  // is true.
  size_t CountBelow(double score, bool and_equal) const;
  // Visits the members with this score or a higher one, in order, until `visit` returns false.
  void VisitFrom(double score, FunctionRef<bool(const ScoredMember&)> visit) const;
  // Visits the members with ranks in [begin, end), from the last to the first if `reverse`.
  void ForEach(size_t begin, size_t end, bool reverse,
               FunctionRef<void(const ScoredMember&)> visit) const;
  // Works like LiveHash::Scan.
  uint64_t Scan(uint64_t cursor, size_t count, FunctionRef<void(const ScoredMember&)> visit) const;
  const ZsetTree* tree() const { return tree_; }  // null for a packed set

 private:
  const std::vector<ScoredMember>& items() const;

  const ZsetTree* tree_ = nullptr;
  std::string_view block_;                   // packed sets only
  mutable std::vector<ScoredMember> items_;  // parsed from block_ on first use
};

// Changes the sorted set at `key`. The first Set creates the key, and removing the last member
// deletes it. The caller has checked that the key is missing or holds a sorted set. The key keeps
// its time to live.
class ZsetWriter {
 public:
  ZsetWriter(Db& db, std::string_view key);
  ZsetWriter(const ZsetWriter&) = delete;
  ZsetWriter& operator=(const ZsetWriter&) = delete;

  // The result of Find. Pass it to Set to avoid a second lookup. Valid until the next change.
  struct Member {
    std::string_view name;
    std::optional<double> score;  // nullopt if the member is not in the set
    PackedZset::Place place;      // packed sets only
  };

  size_t size() const;
  Member Find(std::string_view member) const;
  void Set(const Member& member, double score);  // adds the member or updates its score
  void Set(std::string_view member, double score) { Set(Find(member), score); }
  bool Remove(std::string_view member);        // true if the member existed
  void RemoveRange(size_t begin, size_t end);  // removes the ranks [begin, end)
  // Replaces the value with a ZsetTree of `items`. If `items` is empty, the caller must add a
  // member next.
  void ConvertToTree(const std::vector<ScoredMember>& items);

 private:
  ZsetTree* tree() const;
  PackedZset packed() const;  // packed sets only
  void PutPacked(std::string_view block);

  Edit edit_;
  const bool loses_zero_sign_;
};

}  // namespace kiwi::keyspace
