#include "keyspace/tier/stub.h"

#include <unordered_map>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/coding.h"
#include "keyspace/body.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/impl.h"
#include "keyspace/tier/load_scope.h"
#include "keyspace/tier/tier.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

// --- rows ---
//
// A row is the keyspace's hash seed, followed by the object as in a checkpoint's kValues block, but
// without its database, which SWAPDB may change.

namespace {

Result<DetachedObject> DecodeRow(std::string_view row) {
  const auto malformed = [] { return Status(StatusCode::kCorruption, "the row is malformed"); };
  std::string_view value = row;
  std::string_view rest;
  uint64_t hash_seed = 0;
  uint64_t size = 0;
  ObjectHead head;
  if (!GetFixed(&value, &hash_seed) || !GetLengthPrefixed(&value, &rest) ||
      !TakeObjectHead(&rest, &head) || !GetVarint(&rest, &size) || size != value.size()) {
    return malformed();
  }
  if (rest == kValueInside) {
    DetachedObject object(Object::New(head.shape, head.key, value.size()));
    value.copy(object->mutable_value(), value.size());
    return object;
  }
  ValueSource in([&value](std::string* next) {
    next->assign(std::exchange(value, {}));
    return !next->empty();
  });
  Body* const body =
      RowOf(head.shape.type).load(head.shape.encoding, StripeOf(KeySlot(head.key)), hash_seed, in);
  if (body == nullptr) return malformed();
  head.shape.has_body = true;
  DetachedObject object(Object::New(head.shape, head.key, sizeof(body)));
  object->set_body(body);
  return object;
}

}  // namespace

void FreeDetached::operator()(Object* object) const {
  const BodyRef body(object->own_body());
  Object::Free(object);
}

Object* MakeStub(const Object& object, uint64_t hash_seed, std::string* scratch) {
  thread_local ValueEncoder encoder;
  scratch->clear();
  PutFixed(scratch, hash_seed);
  encoder.Append(/*database=*/std::nullopt, object, scratch);
  return Object::NewStub(object, Tier::Get()->store().Add(*scratch), scratch->size());
}

Result<DetachedObject> LoadRow(RowId row) {
  std::string bytes;
  KIWI_RETURN_IF_ERROR(Tier::Get()->store().Read(row, &bytes));
  return DecodeRow(bytes);
}

bool AppendRowAsValue(uint32_t database, std::string_view row, std::string* out) {
  uint64_t hash_seed = 0;
  std::string_view head;
  if (!GetFixed(&row, &hash_seed) || !GetLengthPrefixed(&row, &head)) return false;
  std::string placed_head;
  PutVarint(&placed_head, database);
  PutLengthPrefixed(out, placed_head.append(head));
  out->append(row);
  return true;
}

// --- private copies ---

// The private copies and the retired stubs of one thread, as a stack.
class PrivateCopies {
 public:
  // Returns null if the thread has none.
  static PrivateCopies* IfAny() { return LoadScope::copy_count_ != 0 ? &OfThread() : nullptr; }
  static PrivateCopies& OfThread() {
    thread_local PrivateCopies copies;
    return copies;
  }
  ~PrivateCopies() { ReleaseAbove(0); }

  uint64_t bytes() const { return bytes_; }
  const Object* Find(RowId row) const {
    const auto found = places_.find(row);
    return found != places_.end() ? entries_[found->second].object : nullptr;
  }

  // Takes ownership of the copy of a row.
  void Add(RowId row, Object* copy) {
    places_.emplace(row, entries_.size());
    Push({.row = row, .object = copy, .bytes = copy->memory_bytes()});
  }

  // Takes ownership of `stub`, and gives up that of its row's private copy, if there is one.
  void Retire(Object* stub) {
    const RowId row = stub->stub().row;
    if (const auto place = places_.extract(row); !place.empty()) {
      entries_[place.mapped()].object = stub;
    } else {
      Push({.row = row, .object = stub, .bytes = stub->node_bytes()});
    }
  }

  void ReleaseAbove(size_t count) {
    for (; entries_.size() > count; entries_.pop_back()) {
      const Entry& entry = entries_.back();
      if (entry.object->cold()) entry.object->stub().copy = nullptr;  // A table owns that copy.
      FreeDetached()(entry.object);
      places_.erase(entry.row);
      bytes_ -= entry.bytes;
    }
    LoadScope::copy_count_ = entries_.size();
  }

 private:
  struct Entry {
    RowId row;
    Object* object;
    size_t bytes;
  };

  void Push(const Entry& entry) {
    entries_.push_back(entry);
    bytes_ += entry.bytes;
    LoadScope::copy_count_ = entries_.size();
  }

  std::vector<Entry> entries_;
  std::unordered_map<RowId, size_t> places_;  // The index of each copy in entries_.
  uint64_t bytes_ = 0;
};

void LoadScope::Release() const {
  constexpr uint64_t kKeptBytesMax = 4 << 20;
  PrivateCopies& copies = PrivateCopies::OfThread();
  // Tests keep nothing, so that a sanitizer finds any view that outlives its scope.
  const Tier* const tier = Tier::Get();
  const bool keeps = keep_ == Keep::kSome && copies.bytes() <= kKeptBytesMax && tier != nullptr &&
                     tier->options().mode == SpillMode::kIdlest;
  if (!keeps) copies.ReleaseAbove(mark_);
}

void RetireStub(Object* stub, Object* adopted) {
  Object* const attached = stub->stub().copy.exchange(adopted);
  KIWI_CHECK(attached == nullptr || attached == adopted, "no copy is attached under this lock");
  PrivateCopies::OfThread().Retire(stub);
}

// --- the parts of Object that concern stubs ---

Object* Object::NewStub(const Object& object, uint64_t row, size_t row_bytes) {
  Object* const made = New(object.shape(), object.key(), sizeof(Stub));
  made->flags_ |= kColdFlag;
  new (&made->stub()) Stub{.row = row,
                           .row_bytes = static_cast<uint32_t>(row_bytes),
                           .memory_bytes = static_cast<uint32_t>(object.memory_bytes())};
  return made;
}

// The end of an allocation is aligned, whereas the end of the key is not.
Stub& Object::stub() const { return *reinterpret_cast<Stub*>(End() - sizeof(Stub)); }

void Object::ReleaseStub() {
  const DetachedObject copy(stub().copy.load(std::memory_order_acquire));
  if (Tier* const tier = Tier::Get()) tier->store().Free(stub().row, stub().row_bytes);
}

const Object& Object::Loaded() const {
  const RowId row = stub().row;
  if (const PrivateCopies* const copies = PrivateCopies::IfAny()) {
    if (const Object* const copy = copies->Find(row)) return *copy;
  }
  if (const Object* const copy = stub().copy.load(std::memory_order_acquire)) return *copy;

  Tier& tier = *Tier::Get();
  const uint64_t begin = Ticks::Now();
  const UntimedWait waiting;
  Object* copy = nullptr;
  tier.options().await_disk([&] {
    Result<DetachedObject> loaded = LoadRow(row);
    if (!loaded.ok()) loaded = LoadRow(row);
    if (!loaded.ok()) tier.Abandon(loaded.status());
    copy = loaded->release();
  });
  tier.blocking_loads.Add(Ticks::ToNs(begin, Ticks::Now()));
  PrivateCopies::OfThread().Add(row, copy);
  return *copy;
}

}  // namespace kiwi::keyspace
