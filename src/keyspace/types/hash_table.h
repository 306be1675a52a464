// The encoding for large hashes: a dense array of fields, plus a hash index. Fields are reference
// counted and copied on write, so a cursor can freeze a piece (64 fields) just by taking
// references.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <span>
#include <string_view>
#include <vector>

#include "keyspace/body.h"
#include "keyspace/types/field_expiries.h"
#include "keyspace/types/field_index.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::keyspace {

// One field of a HashTable, in a single allocation: a reference count, followed by the
// length-prefixed field name and value in their checkpoint format. A short set member takes 16
// bytes in total.
class FieldNode {
 public:
  static FieldNode* New(std::string_view field, std::string_view value, uint64_t hash_seed);
  // Returns a new reference to this node, or a copy of the node if its reference count is at the
  // maximum.
  [[nodiscard]] FieldNode* Ref();
  void Unref();
  bool shared() const { return refs_.load(std::memory_order_acquire) != 1; }

  std::string_view field() const { return StringAt(bytes()); }
  std::string_view value() const { return StringAt(End(field())); }
  // Returns the field and the value, each with its length prefix.
  std::string_view packed() const { return {bytes(), static_cast<size_t>(End(value()) - bytes())}; }
  size_t memory_bytes() const;
  uint32_t Hash(uint64_t seed) const { return StoredHash::Read(field(), seed, End(value())); }

 private:
  FieldNode() = default;
  const char* bytes() const { return reinterpret_cast<const char*>(this + 1); }
  static const char* End(std::string_view s) { return s.data() + s.size(); }
  static std::string_view StringAt(const char* at) {
    size_t size = 0;
    for (int shift = 0;; shift += 7) {  // a varint
      const auto byte = static_cast<uint8_t>(*at++);
      size |= size_t{byte & 0x7fu} << shift;
      if (byte < 0x80) return {at, size};
    }
  }

  std::atomic<uint8_t> refs_{1};
};
static_assert(sizeof(FieldNode) == 1);

struct FieldUnref {
  void operator()(FieldNode* node) const { node->Unref(); }
};
using FieldRef = std::unique_ptr<FieldNode, FieldUnref>;

// Holds references to the fields of a piece, without copying their bytes.
class FieldsImage final : public PieceImage {
 public:
  explicit FieldsImage(std::vector<FieldNode*> nodes);
  ~FieldsImage() override;

  size_t count() const { return nodes_.size(); }
  HashField At(size_t i) const { return {nodes_[i]->field(), nodes_[i]->value()}; }
  void Emit(FunctionRef<void(std::string_view)> emit) const override;

 private:
  std::vector<FieldNode*> nodes_;
};

class HashTable final : public PiecedBody {
 public:
  static constexpr size_t kPieceFields = 64;
  static constexpr size_t kNotFound = ~size_t{0};

  HashTable(int home, uint64_t hash_seed, const FieldExpiries& expiries = {})
      : PiecedBody(home), hash_seed_(hash_seed), expiries_(expiries) {}
  ~HashTable() override;

  size_t size() const override { return size_; }
  FieldRef Hold(size_t i) const { return FieldRef(NodeAt(i)->Ref()); }
  HashField At(size_t i) const { return {NodeAt(i)->field(), NodeAt(i)->value()}; }
  size_t Find(std::string_view field) const;
  // Works like FieldIndex::Scan, but a small table has a single page. So the scan of a table that
  // shrinks may repeat fields.
  ScanPage Scan(uint64_t cursor, size_t count) const;
  std::unique_ptr<FieldsImage> Hold(std::span<const uint32_t> positions) const;
  const FieldExpiries* field_expiries() const override {
    return expiries_.size() == 0 ? nullptr : &expiries_;
  }
  int64_t ExpiryAt(size_t i) const { return expiries_.Get(i); }
  bool HasExpired(size_t i, int64_t now_ms) const {
    return expiries_.size() != 0 && expiries_.HasExpired(i, now_ms);
  }

  void Add(std::string_view field, std::string_view value);
  void SetValue(size_t i, std::string_view value);
  // Sets the expiry time of field i. kNoExpiry removes it.
  void SetExpiry(size_t i, int64_t at_ms) { expiries_.Set(i, at_ms); }
  void RemoveAt(size_t i);  // The last field fills the gap.

  void Prefetch(uint64_t element_hash, int step) const override;
  size_t memory_bytes() const override;
  size_t allocation_count() const override { return size_; }
  Body* Clone(int home) const override;
  void Defrag(Mover& mover) override;
  void Save(ValueSink& out) const override;
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
  // Returns null if the input is malformed.
  static HashTable* Load(int home, uint64_t hash_seed, ValueSource& in);

  size_t piece_count() const override { return (size() + kPieceFields - 1) / kPieceFields; }
  std::unique_ptr<PieceImage> Freeze(size_t piece) const override;

 private:
  // An array of kPieceFields node pointers. The last chunk may be shorter: it is sized for the
  // nodes that it holds.
  using Chunk = FieldNode**;

  FieldNode*& NodeAt(size_t i) const { return chunks_[i / kPieceFields][i % kPieceFields]; }
  void Append(FieldNode* node);
  void ResizeChunks(size_t capacity);

  // There can be many small tables, so the data members are laid out to fill an 80-byte allocator
  // size class exactly. That is why the arrays are plain pointers: std::vector would add 40 bytes.
  const uint64_t hash_seed_;
  uint32_t size_ = 0;
  uint32_t chunks_capacity_ = 0;
  size_t node_bytes_ = 0;
  Chunk* chunks_ = nullptr;
  std::unique_ptr<FieldIndex> index_;  // Null for a small table, which is searched linearly.
  FieldExpiries expiries_;
};
static_assert(sizeof(HashTable) == 80);

}  // namespace kiwi::keyspace
