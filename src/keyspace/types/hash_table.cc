#include "keyspace/types/hash_table.h"

#include <algorithm>
#include <bit>
#include <new>

#include "base/hash.h"
#include "keyspace/body_cursor.h"
#include "keyspace/memory.h"
#include "keyspace/types/packed_hash.h"

namespace kiwi::keyspace {
namespace {

// A saved table has at least one field, so this count can announce that times follow the fields.
constexpr uint64_t kWithExpiries = 0;
constexpr size_t kScannedFieldsMax = 8;

void SaveTableHead(size_t size, const FieldExpiries* expiries, ValueSink& out) {
  if (expiries != nullptr) out.AppendVarint(kWithExpiries);
  out.AppendVarint(size);
}

std::unique_ptr<FieldExpiries> CopyOf(const FieldExpiries* expiries) {
  return expiries == nullptr ? nullptr : std::make_unique<FieldExpiries>(*expiries);
}

class TableImage final : public ValueImage {
 public:
  TableImage(Keyspace& keyspace, HashTable& table)
      : size_(table.size()),
        expiries_(CopyOf(table.field_expiries())),
        cursor_(keyspace, table, 0, table.size()) {}

  void Save(ValueSink& out) override {
    SaveTableHead(size_, expiries_.get(), out);
    std::vector<std::unique_ptr<FieldsImage>> images;
    while (cursor_.Next(&images)) {
      for (const auto& image : images) {
        image->Emit([&](std::string_view bytes) { out.Append(bytes); });
      }
    }
    if (expiries_ != nullptr) expiries_->Save(out);
  }

 private:
  const size_t size_;
  const std::unique_ptr<const FieldExpiries> expiries_;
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

FieldNode* FieldNode::New(std::string_view field, std::string_view value) {
  void* memory = Allocate(sizeof(FieldNode) + PackedHash::EntryBytes(field, value));
  char* const bytes = static_cast<char*>(memory) + sizeof(FieldNode);
  PackedHash::Write(PackedHash::Write(bytes, field), value);
  return new (memory) FieldNode;
}

FieldNode* FieldNode::Ref() {
  uint8_t refs = refs_.load(std::memory_order_relaxed);
  while (refs < UINT8_MAX) {
    const auto more = static_cast<uint8_t>(refs + 1);
    if (refs_.compare_exchange_weak(refs, more, std::memory_order_relaxed)) return this;
  }
  return New(field(), value());
}

void FieldNode::Unref() {
  if (refs_.fetch_sub(1, std::memory_order_acq_rel) == 1) std::free(this);
}

size_t FieldNode::memory_bytes() const {
  return AllocationSize(sizeof(FieldNode) + packed().size());
}

HashTable::~HashTable() {
  for (size_t i = 0; i < size_; ++i) NodeAt(i)->Unref();
}

uint32_t HashTable::HashOf(std::string_view field) const {
  return static_cast<uint32_t>(Hash64(field, hash_seed_) >> 32);
}

size_t HashTable::Find(std::string_view field) const {
  if (index_ == nullptr) {
    for (size_t i = 0; i < size_; ++i) {
      if (NodeAt(i)->field() == field) return i;
    }
    return kNotFound;
  }
  const uint32_t position = index_->Find(
      HashOf(field), [&](uint32_t candidate) { return NodeAt(candidate)->field() == field; });
  return position == FieldIndex::kNone ? kNotFound : position;
}

void HashTable::Prefetch(uint64_t element_hash, int step) const {
  if (index_ == nullptr) return;
  index_->PrefetchStep(element_hash, step, [this](size_t i) -> FieldNode* const& {
    return chunks_[i / kPieceFields][i % kPieceFields];
  });
}

void HashTable::Append(FieldNode* node) {
  if (size_ % kPieceFields == 0) chunks_.emplace_back();
  chunks_.back().reserve(std::bit_ceil(chunks_.back().size() + 1));
  chunks_.back().push_back(node);
  node_bytes_ += node->memory_bytes();
  size_t indexed = size_++;
  if (index_ == nullptr) {
    if (size_ <= kScannedFieldsMax) return;
    index_ = std::make_unique<FieldIndex>();
    indexed = 0;
  }
  for (; indexed < size_; ++indexed)
    index_->Insert(HashOf(NodeAt(indexed)->field()), static_cast<uint32_t>(indexed));
}

void HashTable::Add(std::string_view field, std::string_view value) {
  if (size_ % kPieceFields != 0) PieceChanging(size_ / kPieceFields);
  Append(FieldNode::New(field, value));
}

void HashTable::SetValue(size_t i, std::string_view value) {
  PieceChanging(i / kPieceFields);
  FieldNode*& place = chunks_[i / kPieceFields][i % kPieceFields];
  FieldNode* old = place;
  place = FieldNode::New(old->field(), value);
  node_bytes_ += place->memory_bytes();
  node_bytes_ -= old->memory_bytes();
  old->Unref();
}

void HashTable::SetExpiry(size_t i, int64_t at_ms) {
  if (expiries_ == nullptr) {
    if (at_ms == kNoExpiry) return;
    expiries_ = std::make_unique<FieldExpiries>();
  }
  expiries_->Set(i, at_ms);
  if (expiries_->size() == 0) expiries_.reset();
}

void HashTable::RemoveAt(size_t i) {
  const size_t last = size_ - 1;
  if (expiries_ != nullptr) {
    SetExpiry(i, ExpiryAt(last));
    SetExpiry(last, kNoExpiry);
  }
  PieceChanging(i / kPieceFields);
  PieceChanging(last / kPieceFields);
  FieldNode* gone = NodeAt(i);
  FieldNode* moved = NodeAt(last);
  if (--size_ <= kScannedFieldsMax / 2) index_.reset();
  if (index_ != nullptr) {
    index_->Erase(HashOf(gone->field()), static_cast<uint32_t>(i));
    if (i != last)
      index_->Move(HashOf(moved->field()), static_cast<uint32_t>(last), static_cast<uint32_t>(i));
  }
  chunks_[i / kPieceFields][i % kPieceFields] = moved;
  node_bytes_ -= gone->memory_bytes();
  gone->Unref();
  chunks_.back().pop_back();
  ShrinkIfSparse(&chunks_.back());
  if (chunks_.back().empty()) chunks_.pop_back();
  ShrinkIfSparse(&chunks_);
}

size_t HashTable::memory_bytes() const {
  const size_t places =
      chunks_.empty() ? 0 : (chunks_.size() - 1) * kPieceFields + chunks_.back().capacity();
  return AllocationSize(sizeof(HashTable)) + node_bytes_ + places * sizeof(FieldNode*) +
         chunks_.capacity() * sizeof(Chunk) +
         (index_ == nullptr ? 0 : AllocationSize(sizeof(FieldIndex)) + index_->memory_bytes()) +
         (expiries_ == nullptr ? 0 : expiries_->memory_bytes());
}

std::unique_ptr<PieceImage> HashTable::Freeze(size_t piece) const {
  std::vector<FieldNode*> nodes;
  const size_t end = std::min(size_, (piece + 1) * kPieceFields);
  for (size_t i = piece * kPieceFields; i < end; ++i) nodes.push_back(NodeAt(i));
  return std::make_unique<FieldsImage>(std::move(nodes));
}

Body* HashTable::Clone(int home) const {
  auto* clone = new HashTable(home, hash_seed_);
  for (size_t i = 0; i < size_; ++i) clone->Append(NodeAt(i)->Ref());
  clone->expiries_ = CopyOf(expiries_.get());
  return clone;
}

void HashTable::Save(ValueSink& out) const {
  SaveTableHead(size_, expiries_.get(), out);
  for (size_t i = 0; i < size_; ++i) out.Append(NodeAt(i)->packed());
  if (expiries_ != nullptr) expiries_->Save(out);
}

std::unique_ptr<ValueImage> HashTable::Capture(Keyspace& keyspace) {
  return std::make_unique<TableImage>(keyspace, *this);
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
    table->Append(FieldNode::New(field, bytes));
  }
  if (has_expiries) table->expiries_ = FieldExpiries::Load(table->size(), in);
  return has_expiries && table->expiries_ == nullptr ? nullptr : table.release();
}

}  // namespace kiwi::keyspace
