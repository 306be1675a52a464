#include "keyspace/types/hash_table.h"

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <new>
#include <numeric>
#include <span>

#include "keyspace/body_cursor.h"
#include "keyspace/memory.h"
#include "keyspace/mover.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::keyspace {
namespace {

// Written before the field count to signal that expiry times follow the fields. It cannot be
// mistaken for the count, which is never 0.
constexpr uint64_t kWithExpiries = 0;
constexpr size_t kScannedFieldsMax = 16;

void SaveTableHead(size_t size, const FieldExpiries& expiries, ValueSink& out) {
  if (expiries.size() != 0) out.AppendVarint(kWithExpiries);
  out.AppendVarint(size);
}

class TableImage final : public ValueImage {
 public:
  TableImage(Keyspace& keyspace, HashTable& table, const FieldExpiries& expiries)
      : size_(table.size()), expiries_(expiries), cursor_(keyspace, table, 0, table.size()) {}

  void Save(ValueSink& out) override {
    SaveTableHead(size_, expiries_, out);
    std::vector<std::shared_ptr<FieldsImage>> images;
    while (cursor_.Next(&images)) {
      for (const auto& image : images) {
        image->Emit([&](std::string_view bytes) { out.Append(bytes); });
      }
    }
    if (expiries_.size() != 0) expiries_.Save(out);
  }

 private:
  const size_t size_;
  const FieldExpiries expiries_;
  TableCursor cursor_;
};

}  // namespace

FieldsImage::FieldsImage(std::vector<FieldNode*> nodes) : nodes_(std::move(nodes)) {
  for (FieldNode*& node : nodes_) node = node->Ref();
}

FieldsImage::~FieldsImage() {
  for (FieldNode* node : nodes_) node->Unref();
}

void FieldsImage::Emit(FunctionRef<void(std::string_view)> emit) const {
  std::string bytes;
  for (const FieldNode* node : nodes_) bytes.append(node->packed());
  emit(bytes);
}

FieldNode* FieldNode::New(std::string_view field, std::string_view value, uint64_t hash_seed) {
  const size_t size = PackedHash::EntryBytes(field, value);
  void* memory = Allocate(sizeof(FieldNode) + size + StoredHash::Bytes(field));
  char* const bytes = static_cast<char*>(memory) + sizeof(FieldNode);
  PackedHash::Write(PackedHash::Write(bytes, field), value);
  StoredHash::Write(field, hash_seed, bytes + size);
  return new (memory) FieldNode;
}

FieldNode* FieldNode::Ref() {
  uint8_t refs = refs_.load(std::memory_order_relaxed);
  while (refs < UINT8_MAX) {
    const auto more = static_cast<uint8_t>(refs + 1);
    if (refs_.compare_exchange_weak(refs, more, std::memory_order_relaxed)) return this;
  }
  void* const copy = Allocate(memory_bytes());
  std::memcpy(static_cast<char*>(copy) + sizeof(FieldNode), bytes(),
              packed().size() + StoredHash::Bytes(field()));
  return new (copy) FieldNode;
}

void FieldNode::Unref() {
  if (refs_.fetch_sub(1, std::memory_order_acq_rel) == 1) std::free(this);
}

size_t FieldNode::memory_bytes() const {
  return AllocationSize(sizeof(FieldNode) + packed().size() + StoredHash::Bytes(field()));
}

HashTable::~HashTable() {
  for (size_t i = 0; i < size_; ++i) NodeAt(i)->Unref();
  for (size_t i = 0; i < piece_count(); ++i) std::free(static_cast<void*>(chunks_[i]));
  ResizeChunks(0);
}

size_t HashTable::Find(std::string_view field) const {
  if (index_ == nullptr) {
    for (size_t i = 0; i < size_; ++i) {
      if (NodeAt(i)->field() == field) return i;
    }
    return kNotFound;
  }
  const uint32_t position = index_->Find(HashOfElement(field, hash_seed_), [&](uint32_t candidate) {
    return NodeAt(candidate)->field() == field;
  });
  return position == FieldIndex::kNone ? kNotFound : position;
}

ScanPage HashTable::Scan(uint64_t cursor, size_t count) const {
  // Whether a small table has an index depends on its history, which differs between nodes.
  if (size_ > kScannedFieldsMax) return index_->Scan(cursor, count, hash_seed_);
  ScanPage page{.positions = std::vector<uint32_t>(size_)};
  std::iota(page.positions.begin(), page.positions.end(), 0);
  return page;
}

std::unique_ptr<FieldsImage> HashTable::Hold(std::span<const uint32_t> positions) const {
  std::vector<FieldNode*> nodes;
  nodes.reserve(positions.size());
  for (const uint32_t position : positions) nodes.push_back(NodeAt(position));
  return std::make_unique<FieldsImage>(std::move(nodes));
}

void HashTable::Prefetch(uint64_t element_hash, int step) const {
  if (index_ == nullptr) return;
  index_->PrefetchStep(element_hash, step,
                       [this](size_t i) -> FieldNode* const& { return NodeAt(i); });
}

void HashTable::ResizeChunks(size_t capacity) {
  chunks_ = ResizeArray(chunks_, chunks_capacity_, capacity);
  chunks_capacity_ = static_cast<uint32_t>(capacity);
}

void HashTable::Append(FieldNode* node) {
  const size_t chunk = size_ / kPieceFields;
  const size_t count = size_ % kPieceFields;
  if (chunk == chunks_capacity_) ResizeChunks(std::max<size_t>(2 * chunk, 1));
  chunks_[chunk] = ResizeArray(count == 0 ? nullptr : chunks_[chunk], count, count + 1);
  NodeAt(size_) = node;
  node_bytes_ += FootprintOf(node->memory_bytes());
  size_t indexed = size_++;
  if (index_ == nullptr) {
    if (size_ <= kScannedFieldsMax) return;
    index_ = std::make_unique<FieldIndex>();
    indexed = 0;
  }
  for (; indexed < size_; ++indexed)
    index_->Insert(NodeAt(indexed)->Hash(hash_seed_), static_cast<uint32_t>(indexed));
}

void HashTable::Add(std::string_view field, std::string_view value) {
  if (size_ % kPieceFields != 0) PieceChanging(size_ / kPieceFields);
  Append(FieldNode::New(field, value, hash_seed_));
}

void HashTable::SetValue(size_t i, std::string_view value) {
  PieceChanging(i / kPieceFields);
  FieldNode*& place = NodeAt(i);
  FieldNode* old = place;
  place = FieldNode::New(old->field(), value, hash_seed_);
  node_bytes_ += FootprintOf(place->memory_bytes());
  node_bytes_ -= FootprintOf(old->memory_bytes());
  old->Unref();
}

void HashTable::RemoveAt(size_t i) {
  const size_t last = size_ - 1;
  if (expiries_.size() != 0) {
    SetExpiry(i, ExpiryAt(last));
    SetExpiry(last, kNoExpiry);
  }
  PieceChanging(i / kPieceFields);
  PieceChanging(last / kPieceFields);
  FieldNode* gone = NodeAt(i);
  FieldNode* moved = NodeAt(last);
  if (--size_ <= kScannedFieldsMax / 2) index_.reset();
  if (index_ != nullptr) {
    index_->Erase(gone->Hash(hash_seed_), static_cast<uint32_t>(i));
    if (i != last)
      index_->Move(moved->Hash(hash_seed_), static_cast<uint32_t>(last), static_cast<uint32_t>(i));
  }
  NodeAt(i) = moved;
  node_bytes_ -= FootprintOf(gone->memory_bytes());
  gone->Unref();
  Chunk& chunk = chunks_[last / kPieceFields];
  chunk = ResizeArray(chunk, last % kPieceFields + 1, last % kPieceFields);
  if (piece_count() * 4 <= chunks_capacity_) ResizeChunks(chunks_capacity_ / 2);
}

size_t HashTable::memory_bytes() const {
  const size_t rest = size_ % kPieceFields;
  return sizeof(HashTable) + node_bytes_ + (size_ - rest) * sizeof(FieldNode*) +
         (rest == 0 ? 0 : AllocationSize(rest * sizeof(FieldNode*))) +
         chunks_capacity_ * sizeof(Chunk) +
         (index_ == nullptr ? 0 : AllocationSize(sizeof(FieldIndex)) + index_->memory_bytes()) +
         expiries_.memory_bytes();
}

void HashTable::Defrag(Mover& mover) {
  mover.Parts(piece_count(), [&](size_t piece) {
    if (piece == 0) mover.Block(chunks_, chunks_capacity_ * sizeof(Chunk));
    const size_t count = std::min(size() - piece * kPieceFields, kPieceFields);
    mover.Block(chunks_[piece], count * sizeof(FieldNode*));
    for (FieldNode*& node : std::span(chunks_[piece], count)) {
      if (!node->shared()) mover.Block(node, node->memory_bytes());
    }
  });
  if (index_ != nullptr) index_->Defrag(mover);
  expiries_.Defrag(mover);
}

std::unique_ptr<PieceImage> HashTable::Freeze(size_t piece) const {
  std::vector<FieldNode*> nodes;
  const size_t end = std::min(size(), (piece + 1) * kPieceFields);
  for (size_t i = piece * kPieceFields; i < end; ++i) nodes.push_back(NodeAt(i));
  return std::make_unique<FieldsImage>(std::move(nodes));
}

Body* HashTable::Clone(int home) const {
  auto* clone = new HashTable(home, hash_seed_, expiries_);
  for (size_t i = 0; i < size_; ++i)
    clone->Append(FieldNode::New(NodeAt(i)->field(), NodeAt(i)->value(), hash_seed_));
  return clone;
}

void HashTable::Save(ValueSink& out) const {
  SaveTableHead(size_, expiries_, out);
  for (size_t i = 0; i < size_; ++i) out.Append(NodeAt(i)->packed());
  if (expiries_.size() != 0) expiries_.Save(out);
}

std::unique_ptr<ValueImage> HashTable::Capture(Keyspace& keyspace) {
  return std::make_unique<TableImage>(keyspace, *this, expiries_);
}

HashTable* HashTable::Load(int home, uint64_t hash_seed, ValueSource& in) {
  uint64_t size = 0;
  if (!in.GetVarint(&size)) return nullptr;
  const bool has_expiries = size == kWithExpiries;
  if ((has_expiries && !in.GetVarint(&size)) || size == 0 || size > UINT32_MAX) return nullptr;
  auto table = std::make_unique<HashTable>(home, hash_seed);
  std::string field;
  for (; size > 0; --size) {
    std::string_view bytes;
    if (!in.GetString(&bytes)) return nullptr;
    field.assign(bytes);
    if (!in.GetString(&bytes) || table->Find(field) != kNotFound) return nullptr;
    table->Append(FieldNode::New(field, bytes, hash_seed));
  }
  return has_expiries && !table->expiries_.Load(table->size(), in) ? nullptr : table.release();
}

}  // namespace kiwi::keyspace
