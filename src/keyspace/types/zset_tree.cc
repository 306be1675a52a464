#include "keyspace/types/zset_tree.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <new>
#include <numeric>
#include <span>
#include <utility>

#include "base/check.h"
#include "keyspace/memory.h"
#include "keyspace/mover.h"

namespace kiwi::keyspace {
namespace {

// Nodes per chunk after loading or merging. The spare capacity keeps the next insertions from
// splitting every chunk.
constexpr size_t kFilled = NodeChunk::kMax * 3 / 4;

// Returns the position of the first node for which before(item) is false. The search is 5-way, not
// binary: the nodes are scattered in memory, and prefetching four at once takes little longer than
// fetching one.
template <typename Before>
size_t FirstNot(const NodeChunk& chunk, Before before) {
  ScoredNode* const* nodes = chunk.nodes();
  size_t size = chunk.size;
  while (size > 0) {
    const size_t step = size / 5 + 1;
    for (size_t i = step; i <= size; i += step) __builtin_prefetch(nodes[i - 1]);
    size_t skip = 0;
    while (skip + step <= size && before(nodes[skip + step - 1]->item())) skip += step;
    nodes += skip;
    size = std::min(size - skip, step - 1);
  }
  return static_cast<size_t>(nodes - chunk.nodes());
}

void VisitRanks(const NodeOrder& order, size_t begin, size_t end, bool reverse,
                FunctionRef<void(const ScoredMember&)> visit) {
  constexpr size_t kAhead = 8;  // prefetch distance
  if (begin == end) return;
  NodeOrder::Place place = order.Find(reverse ? end - 1 : begin);
  if (!reverse) {
    for (size_t rank = begin; rank < end; place = order.Next(place)) {
      const NodeChunk& chunk = order.At(place);
      const size_t stop = std::min(end - place.first, chunk.count());
      for (size_t i = rank - place.first; i < stop; ++i, ++rank) {
        if (i + kAhead < stop) __builtin_prefetch(chunk.nodes()[i + kAhead]);
        visit(chunk.nodes()[i]->item());
      }
    }
    return;
  }
  for (size_t rank = end; rank > begin; order.Retreat(&place)) {
    const NodeChunk& chunk = order.At(place);
    const size_t stop = begin > place.first ? begin - place.first : 0;
    for (size_t i = rank - place.first; i > stop; --i, --rank) {
      if (i > stop + kAhead) __builtin_prefetch(chunk.nodes()[i - 1 - kAhead]);
      visit(chunk.nodes()[i - 1]->item());
    }
  }
}

void SaveNodes(size_t size, const std::vector<NodeChunk*>& members, ValueSink& out) {
  out.AppendVarint(size);
  for (const NodeChunk* chunk : members) {
    for (uint32_t i = 0; i < chunk->size; ++i) {
      const ScoredMember item = chunk->nodes()[i]->item();
      out.AppendString(item.member);
      char score[sizeof(double)];
      std::memcpy(score, &item.score, sizeof(score));
      out.Append({score, sizeof(score)});
    }
  }
}

class ZsetImage final : public ValueImage {
 public:
  ZsetImage(size_t size, const std::vector<NodeChunk*>& members) : size_(size), members_(members) {
    for (NodeChunk* chunk : members_) chunk->refs.fetch_add(1, std::memory_order_relaxed);
  }
  ~ZsetImage() override {
    for (NodeChunk* chunk : members_) NodeChunk::Unref(chunk);
  }
  void Save(ValueSink& out) override { SaveNodes(size_, members_, out); }

 private:
  const size_t size_;
  const std::vector<NodeChunk*> members_;
};

}  // namespace

// --- nodes and chunks ---

ScoredNode* ScoredNode::New(const ScoredMember& item, uint64_t hash_seed) {
  KIWI_CHECK(item.member.size() <= UINT32_MAX, "member too large");
  void* memory = Allocate(sizeof(ScoredNode) + item.member.size() + StoredHash::Bytes(item.member));
  auto* node = new (memory) ScoredNode(static_cast<uint32_t>(item.member.size()), item.score);
  char* const bytes = static_cast<char*>(memory) + sizeof(ScoredNode);
  std::memcpy(bytes, item.member.data(), item.member.size());
  StoredHash::Write(item.member, hash_seed, bytes + item.member.size());
  return node;
}

void ScoredNode::Unref() {
  if (refs_.fetch_sub(1, std::memory_order_acq_rel) == 1) std::free(this);
}

size_t ScoredNode::memory_bytes() const {
  return AllocationSize(sizeof(ScoredNode) + size_ + StoredHash::Bytes(item().member));
}

NodeChunk* NodeChunk::New(size_t count) {
  const size_t bytes = AllocationSize(sizeof(NodeChunk) + count * sizeof(ScoredNode*));
  auto* const chunk = new (Allocate(bytes)) NodeChunk;
  chunk->capacity = static_cast<uint32_t>((bytes - sizeof(NodeChunk)) / sizeof(ScoredNode*));
  return chunk;
}

NodeChunk* NodeChunk::Fit(NodeChunk* chunk, size_t count) {
  if (count <= chunk->capacity && count * 4 >= chunk->capacity) return chunk;
  NodeChunk* const fitted = New(std::min<size_t>(count * 2, kMax));
  fitted->size = chunk->size;
  std::copy_n(chunk->nodes(), chunk->size, fitted->nodes());
  std::free(chunk);
  return fitted;
}

size_t NodeChunk::Find(const ScoredMember& item) const {
  return FirstNot(*this, [&](const ScoredMember& other) { return other < item; });
}

void NodeChunk::Insert(size_t at, ScoredNode* node) {
  std::copy_backward(nodes() + at, nodes() + size, nodes() + size + 1);
  nodes()[at] = node;
  ++size;
  node->Ref();
}

void NodeChunk::Erase(size_t at) {
  ScoredNode* const node = nodes()[at];
  std::copy(nodes() + at + 1, nodes() + size, nodes() + at);
  --size;
  node->Unref();
}

NodeChunk* NodeChunk::Copy() const {
  NodeChunk* const copy = New(capacity);
  for (; copy->size < size; ++copy->size) {
    copy->nodes()[copy->size] = nodes()[copy->size];
    nodes()[copy->size]->Ref();
  }
  return copy;
}

void NodeChunk::Free(NodeChunk* chunk) {
  for (uint32_t i = 0; i < chunk->size; ++i) chunk->nodes()[i]->Unref();
  std::free(chunk);
}

void NodeChunk::Unref(NodeChunk* chunk) {
  if (chunk->refs.fetch_sub(1, std::memory_order_acq_rel) == 1) Free(chunk);
}

void ScoredRange::ForEach(bool reverse, FunctionRef<void(const ScoredMember&)> visit) const {
  VisitRanks(order_, begin_, end_, reverse, visit);
}

// --- the set ---

ZsetTree::~ZsetTree() {
  for (NodeChunk* chunk : members_) NodeChunk::Unref(chunk);
}

NodeChunk& ZsetTree::Own(NodeChunk*& chunk) {
  if (chunk->refs.load(std::memory_order_acquire) == 1) return *chunk;
  NodeChunk* const copy = chunk->Copy();
  NodeChunk::Unref(std::exchange(chunk, copy));
  return *copy;
}

uint32_t ZsetTree::PositionOf(std::string_view member) const {
  return index_.Find(HashOfElement(member, hash_seed_),
                     [&](uint32_t position) { return NodeAt(position)->item().member == member; });
}

void ZsetTree::Prefetch(uint64_t element_hash, int step) const {
  index_.PrefetchStep(element_hash, step,
                      [this](size_t i) -> ScoredNode* const& { return NodeAt(i); });
}

const ScoredNode* ZsetTree::Find(std::string_view member) const {
  const uint32_t position = PositionOf(member);
  return position == FieldIndex::kNone ? nullptr : NodeAt(position);
}

ScoredMember ZsetTree::At(size_t rank) const {
  const NodeOrder::Place place = order_.Find(rank);
  return order_.At(place).nodes()[rank - place.first]->item();
}

NodeOrder::Place ZsetTree::ChunkFor(const ScoredMember& item) const {
  return order_.FirstNot([&](double last, const NodeChunk& chunk) {
    return last != item.score ? last < item.score : chunk.last() < item;
  });
}

size_t ZsetTree::RankOf(const ScoredMember& item) const {
  const NodeOrder::Place place = ChunkFor(item);
  return order_.AtEnd(place) ? size_ : place.first + order_.At(place).Find(item);
}

size_t ZsetTree::CountBelow(double score, bool and_equal) const {
  const auto below = [&](double other) { return other < score || (and_equal && other == score); };
  const NodeOrder::Place place =
      order_.FirstNot([&](double last, const NodeChunk&) { return below(last); });
  if (order_.AtEnd(place)) return size_;
  return place.first +
         FirstNot(order_.At(place), [&](const ScoredMember& item) { return below(item.score); });
}

void ZsetTree::VisitFrom(double score, FunctionRef<bool(const ScoredMember&)> visit) const {
  const auto below = [&](double other) { return other < score; };
  NodeOrder::Place place =
      order_.FirstNot([&](double last, const NodeChunk&) { return below(last); });
  if (order_.AtEnd(place)) return;
  size_t i =
      FirstNot(order_.At(place), [&](const ScoredMember& item) { return below(item.score); });
  for (; !order_.AtEnd(place); place = order_.Next(place), i = 0) {
    const NodeChunk& chunk = order_.At(place);
    for (; i < chunk.size; ++i) {
      if (!visit(chunk.nodes()[i]->item())) return;
    }
  }
}

void ZsetTree::ForEach(size_t begin, size_t end, bool reverse,
                       FunctionRef<void(const ScoredMember&)> visit) const {
  VisitRanks(order_, begin, end, reverse, visit);
}

void ZsetTree::InsertInOrder(ScoredNode* node) {
  const ScoredMember item = node->item();
  NodeOrder::Place place = ChunkFor(item);
  if (order_.AtEnd(place)) {  // A new last member. Appending in order fills chunks completely.
    if (order_.size() > 0) place = order_.Last();
    if (order_.size() == 0 || order_.At(place).size == NodeChunk::kMax) {
      NodeChunk* const first = NodeChunk::New(1);
      first->Insert(0, node);
      order_.PushBack(first);
      return;
    }
  }
  NodeChunk* chunk = order_.Take(place);
  if (chunk->size < NodeChunk::kMax) {
    chunk = NodeChunk::Fit(chunk, chunk->size + 1);
    chunk->Insert(chunk->Find(item), node);
    return order_.Put(place, chunk);
  }
  // Split the full chunk in half. Both halves keep the full capacity.
  NodeChunk* const upper = NodeChunk::New(NodeChunk::kMax);
  constexpr uint32_t kHalf = NodeChunk::kMax / 2;
  std::copy(chunk->nodes() + kHalf, chunk->nodes() + chunk->size, upper->nodes());
  upper->size = chunk->size - kHalf;
  chunk->size = kHalf;
  NodeChunk* const half = chunk->last() < item ? upper : chunk;
  half->Insert(half->Find(item), node);
  order_.Put(place, chunk);
  order_.Insert(order_.Next(place), upper);
}

void ZsetTree::EraseInOrder(const ScoredMember& item) {
  NodeOrder::Place place = ChunkFor(item);
  if (order_.At(place).size == 1) {
    order_.Erase(place);
    return;
  }
  NodeChunk* const chunk = order_.Take(place);
  chunk->Erase(chunk->Find(item));
  order_.Put(place, NodeChunk::Fit(chunk, chunk->size));
  // Merge the chunk with a small neighbour. Try the previous chunk first: members are often removed
  // in ascending order, so that chunk is likely to be small.
  const auto fits_next = [this](const NodeOrder::Place& lower) {
    const NodeOrder::Place upper = order_.Next(lower);
    return !order_.AtEnd(upper) && order_.At(lower).size + order_.At(upper).size <= kFilled;
  };
  NodeOrder::Place lower = place;
  if (!order_.Retreat(&lower) || !fits_next(lower)) lower = place;
  if (!fits_next(lower)) return;
  NodeChunk* into = order_.Take(lower);
  const NodeOrder::Place upper = order_.Next(lower);
  const NodeChunk& from = order_.At(upper);
  into = NodeChunk::Fit(into, into->size + from.size);
  for (uint32_t i = 0; i < from.size; ++i) into->Insert(into->size, from.nodes()[i]);
  order_.Put(lower, into);
  order_.Erase(upper);
}

void ZsetTree::Append(ScoredNode* node) {
  if (size_ % NodeChunk::kMax == 0) members_.push_back(NodeChunk::New(1));
  NodeChunk*& last = members_.back();
  last = NodeChunk::Fit(&Own(last), size_ % NodeChunk::kMax + 1);
  last->Insert(last->size, node);
  index_.Insert(node->Hash(hash_seed_), static_cast<uint32_t>(size_));
  node_bytes_ += FootprintOf(node->memory_bytes());
  ++size_;
}

void ZsetTree::Add(const ScoredMember& item) {
  ScoredNode* const node = ScoredNode::New(item, hash_seed_);
  Append(node);
  InsertInOrder(node);
}

void ZsetTree::SetScore(std::string_view member, double score) {
  const uint32_t position = PositionOf(member);
  Own(members_[position / NodeChunk::kMax]);
  ScoredNode*& place = NodeAt(position);
  ScoredNode* const old = place;
  ScoredNode* const node = ScoredNode::New({member, score}, hash_seed_);
  EraseInOrder(old->item());
  place = node;
  node->Ref();
  InsertInOrder(node);
  old->Unref();
}

void ZsetTree::Remove(std::string_view member) {
  const uint32_t position = PositionOf(member);
  const size_t last = size_ - 1;
  ScoredNode* const gone = NodeAt(position);
  EraseInOrder(gone->item());
  index_.Erase(gone->Hash(hash_seed_), position);
  node_bytes_ -= FootprintOf(gone->memory_bytes());
  if (position != last) {  // Move the last member into the gap.
    ScoredNode* const moved = NodeAt(last);
    index_.Move(moved->Hash(hash_seed_), static_cast<uint32_t>(last), position);
    Own(members_[position / NodeChunk::kMax]);
    moved->Ref();
    std::exchange(NodeAt(position), moved)->Unref();
  }
  NodeChunk& chunk = Own(members_.back());
  chunk.Erase(chunk.size - 1);
  if (chunk.size == 0) {
    NodeChunk::Unref(members_.back());
    members_.pop_back();
    ShrinkIfSparse(&members_);
  } else {
    members_.back() = NodeChunk::Fit(&chunk, chunk.size);
  }
  --size_;
}

size_t ZsetTree::memory_bytes() const {
  const size_t member_bytes = members_.empty()
                                  ? 0
                                  : (members_.size() - 1) * members_.front()->memory_bytes() +
                                        members_.back()->memory_bytes();
  return AllocationSize(sizeof(ZsetTree)) + node_bytes_ + index_.memory_bytes() +
         order_.memory_bytes() + member_bytes + members_.capacity() * sizeof(NodeChunk*);
}

void ZsetTree::Defrag(Mover& mover) {
  mover.Parts(members_.size(), [&](size_t index) {
    if (index == 0) mover.Buffer(members_);
    NodeChunk*& chunk = members_[index];
    if (chunk->refs.load(std::memory_order_acquire) != 1) return;
    mover.Block(chunk, chunk->memory_bytes());
    for (const ScoredNode* const node : std::span(chunk->nodes(), chunk->size)) {
      // SetScore replaces the node in both structures, and keeps its position.
      if (!node->shared() && mover.Wants(node)) SetScore(node->item().member, node->item().score);
    }
  });
  order_.Defrag(mover);
  index_.Defrag(mover);
}

// --- copies ---

Body* ZsetTree::Clone(int home) const {
  auto* clone = new ZsetTree(home, hash_seed_);
  for (size_t i = 0; i < size_; ++i) clone->Append(ScoredNode::New(NodeAt(i)->item(), hash_seed_));
  clone->BuildOrder();
  return clone;
}

void ZsetTree::Save(ValueSink& out) const { SaveNodes(size_, members_, out); }

std::unique_ptr<ValueImage> ZsetTree::Capture(Keyspace&) {
  return std::make_unique<ZsetImage>(size_, members_);
}

void ZsetTree::BuildOrder() {
  std::vector<ScoredNode*> sorted;
  sorted.reserve(size_);
  for (size_t i = 0; i < size_; ++i) sorted.push_back(NodeAt(i));
  std::sort(sorted.begin(), sorted.end(),
            [](ScoredNode* a, ScoredNode* b) { return a->item() < b->item(); });
  for (size_t i = 0; i < sorted.size();) {
    NodeChunk* const chunk = NodeChunk::New(std::min(kFilled, sorted.size() - i));
    for (; chunk->size < kFilled && i < sorted.size(); ++i) chunk->Insert(chunk->size, sorted[i]);
    order_.PushBack(chunk);
  }
}

ZsetTree* ZsetTree::Load(int home, uint64_t hash_seed, ValueSource& in) {
  uint64_t size = 0;
  if (!in.GetVarint(&size) || size == 0 || size > UINT32_MAX) return nullptr;
  auto set = std::make_unique<ZsetTree>(home, hash_seed);
  std::string member;
  for (; size > 0; --size) {
    std::string_view bytes;
    double score = 0;
    if (!in.GetString(&bytes)) return nullptr;
    member.assign(bytes);
    if (!in.Get(sizeof(score), &bytes)) return nullptr;
    std::memcpy(&score, bytes.data(), sizeof(score));
    if (std::isnan(score) || set->Find(member) != nullptr) return nullptr;
    set->Append(ScoredNode::New({member, score}, hash_seed));
  }
  set->BuildOrder();
  return set.release();
}

}  // namespace kiwi::keyspace
