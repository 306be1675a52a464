// The encoding for large sorted sets. Each member is an immutable node, and two structures point to
// the nodes. The first, a ChunkDirectory ordered by (score, member), serves queries by rank and by
// score. The second, an unordered array with a hash index, serves lookups by member; ZSCAN uses
// positions in this array as its cursors.
//
// Chunks are reference counted and copied on write. So a checkpoint or a long read can freeze the
// set just by taking references to the chunks.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/body.h"
#include "keyspace/types/chunk_directory.h"
#include "keyspace/types/field_index.h"

namespace kiwi::keyspace {

struct ScoredMember {
  std::string_view member;
  double score = 0;
};

// Orders members by score, then by their bytes.
inline bool operator<(const ScoredMember& a, const ScoredMember& b) {
  return a.score != b.score ? a.score < b.score : a.member < b.member;
}

// A member and its score. The member's bytes follow this header in the same allocation.
class ScoredNode {
 public:
  static ScoredNode* New(const ScoredMember& item, uint64_t hash_seed);
  void Ref() { refs_.fetch_add(1, std::memory_order_relaxed); }
  void Unref();
  // Returns true if the node is in more chunks than the two of one set.
  bool shared() const { return refs_.load(std::memory_order_acquire) > 2; }
  ScoredMember item() const { return {{bytes(), size_}, score_}; }
  size_t memory_bytes() const;
  uint32_t Hash(uint64_t seed) const {
    return StoredHash::Read(item().member, seed, bytes() + size_);
  }

 private:
  ScoredNode(uint32_t size, double score) : size_(size), score_(score) {}
  const char* bytes() const { return reinterpret_cast<const char*>(this + 1); }

  std::atomic<uint32_t> refs_{0};  // number of chunks that point to this node
  const uint32_t size_;
  const double score_;
};

// A chunk of node pointers, which follow this header in the same allocation. The chunk holds a
// reference to each node.
struct alignas(8) NodeChunk {
  using Bound = double;                  // the highest score in the chunk
  static constexpr uint32_t kMax = 126;  // fills 1 KiB, with the header
  std::atomic<uint32_t> refs{1};
  uint32_t size = 0;
  uint32_t capacity = 0;

  // Returns an empty chunk with room for `count` nodes.
  static NodeChunk* New(size_t count);
  // Resizes an unshared chunk to hold `count` nodes, which must be at least its current size.
  // Returns the chunk, which may have moved.
  [[nodiscard]] static NodeChunk* Fit(NodeChunk* chunk, size_t count);

  ScoredNode** nodes() { return reinterpret_cast<ScoredNode**>(this + 1); }
  ScoredNode* const* nodes() const { return reinterpret_cast<ScoredNode* const*>(this + 1); }
  size_t count() const { return size; }
  size_t memory_bytes() const { return sizeof(NodeChunk) + capacity * sizeof(ScoredNode*); }
  double bound() const { return last().score; }
  ScoredMember last() const { return nodes()[size - 1]->item(); }
  // Returns the position of the first node that does not sort before `item`.
  size_t Find(const ScoredMember& item) const;
  void Insert(size_t at, ScoredNode* node);  // Requires size < capacity.
  void Erase(size_t at);
  NodeChunk* Copy() const;
  static void Free(NodeChunk* chunk);
  static void Unref(NodeChunk* chunk);
};
using NodeOrder = ChunkDirectory<NodeChunk>;

// A frozen copy of the members in a rank range. It can be read without a lock.
class ScoredRange {
 public:
  size_t size() const { return end_ - begin_; }
  void ForEach(bool reverse, FunctionRef<void(const ScoredMember&)> visit) const;

 private:
  friend class ZsetTree;
  ScoredRange(const NodeOrder& order, size_t begin, size_t end)
      : order_(order), begin_(begin), end_(end) {}

  NodeOrder order_;
  size_t begin_;
  size_t end_;
};

class ZsetTree final : public Body {
 public:
  ZsetTree(int home, uint64_t hash_seed) : Body(home), hash_seed_(hash_seed) {}
  ~ZsetTree() override;

  size_t size() const override { return size_; }
  // Returns null for a missing member. Valid until the set changes.
  const ScoredNode* Find(std::string_view member) const;
  ScoredMember At(size_t rank) const;
  size_t RankOf(const ScoredMember& item) const;  // the number of members before the item
  // Returns the number of members whose score is below `score`, or at most `score` if `and_equal`
  // is true.
  size_t CountBelow(double score, bool and_equal) const;
  // Visits the members with this score or a higher one, in order, until `visit` returns false.
  void VisitFrom(double score, FunctionRef<bool(const ScoredMember&)> visit) const;
  // Visits the members with ranks in [begin, end), from the last to the first if `reverse`.
  void ForEach(size_t begin, size_t end, bool reverse,
               FunctionRef<void(const ScoredMember&)> visit) const;
  ScoredRange Range(size_t begin, size_t end) const { return {order_, begin, end}; }
  // Returns the member at `position` in the unordered array. Requires position < size().
  ScoredMember AtPosition(size_t position) const { return NodeAt(position)->item(); }
  ScanPage Scan(uint64_t cursor, size_t count) const {
    return index_.Scan(cursor, count, hash_seed_);
  }

  void Add(const ScoredMember& item);  // The member must be absent.
  void SetScore(std::string_view member, double score);
  void Remove(std::string_view member);

  void Prefetch(uint64_t element_hash, int step) const override;
  size_t memory_bytes() const override;
  size_t allocation_count() const override { return size_; }
  Body* Clone(int home) const override;
  void Defrag(Mover& mover) override;
  void Save(ValueSink& out) const override;
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
  // Returns null if the input is malformed.
  static ZsetTree* Load(int home, uint64_t hash_seed, ValueSource& in);

 private:
  // Returns a chunk that may be modified, copying it first if it is shared.
  static NodeChunk& Own(NodeChunk*& chunk);
  ScoredNode*& NodeAt(size_t position) const {
    return members_[position / NodeChunk::kMax]->nodes()[position % NodeChunk::kMax];
  }
  uint32_t PositionOf(std::string_view member) const;
  void Append(ScoredNode* node);
  NodeOrder::Place ChunkFor(const ScoredMember& item) const;
  void InsertInOrder(ScoredNode* node);
  void EraseInOrder(const ScoredMember& item);
  void BuildOrder();

  const uint64_t hash_seed_;
  size_t size_ = 0;
  size_t node_bytes_ = 0;
  std::vector<NodeChunk*> members_;  // Every chunk but the last is full.
  NodeOrder order_;
  FieldIndex index_;  // maps members to their positions in members_
};

}  // namespace kiwi::keyspace
