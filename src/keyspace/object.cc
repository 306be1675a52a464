#include "keyspace/object.h"

#include <algorithm>
#include <atomic>
#include <new>

#include "base/check.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/thresholds.h"
#include "keyspace/body.h"
#include "keyspace/memory.h"
#include "keyspace/spare_blocks.h"
#include "keyspace/tier/stub.h"
#include "keyspace/types/field_expiries.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kShortKeyMax = 0xffff;

// The hash and the slot of a huge key, each plus 1, or 0 until it is first needed. Readers fill it
// in while they share the stripe lock.
struct KeyMemo {
  std::atomic<uint64_t> hash{0};
  std::atomic<uint64_t> slot{0};
};

KeyMemo& MemoBefore(char* end) { return *reinterpret_cast<KeyMemo*>(end - sizeof(KeyMemo)); }

uint64_t Remembered(std::atomic<uint64_t>& word, FunctionRef<uint64_t()> compute) {
  if (const uint64_t known = word.load(std::memory_order_relaxed); known != 0) return known - 1;
  const uint64_t value = compute();
  word.store(value + 1, std::memory_order_relaxed);
  return value;
}

// Returns the bytes that follow the key. A huge key has room for any inline value. Otherwise a
// command could make the value grow and shrink with each argument, and copy the key every time.
size_t BytesAfterKey(size_t key_size, size_t value_size) {
  if (key_size <= Object::kUsualKeyMax) [[likely]]
    return value_size;
  return std::max(value_size, kInlineValueMax) + sizeof(KeyMemo);
}

}  // namespace

std::string_view TypeName(Type type) { return RowOf(type).name; }

std::string_view Object::encoding_name() const { return RowOf(type()).encoding_name(*this); }

uint8_t Object::FlagsFor(const Shape& shape, size_t key_size) {
  return static_cast<uint8_t>(
      (shape.expire_at_ms != kNoExpiry ? kExpiryFlag : 0) | (shape.raw ? kRawFlag : 0) |
      (shape.has_body ? kBodyFlag : 0) |
      (shape.has_body && shape.has_expiring_fields ? kExpiringFieldsFlag : 0) |
      (key_size > kShortKeyMax ? kLongKeyFlag : 0));
}

size_t Object::SizeFor(const Shape& shape, size_t key_size, size_t value_size) {
  return sizeof(Object) + KeyOffsetFor(FlagsFor(shape, key_size)) + key_size +
         BytesAfterKey(key_size, value_size);
}

Object::Object(const Shape& shape, size_t key_size, size_t value_size)
    : type_encoding_(static_cast<uint8_t>(static_cast<uint8_t>(shape.type) | shape.encoding << 4)),
      flags_(FlagsFor(shape, key_size)),
      key_size_(static_cast<uint16_t>(key_size)),
      value_size_(static_cast<uint32_t>(value_size)),
      access_(shape.access.bits()) {
  if (has_expiry()) std::memcpy(data(), &shape.expire_at_ms, sizeof(shape.expire_at_ms));
  if ((flags_ & kLongKeyFlag) != 0) {
    const auto size = static_cast<uint32_t>(key_size);
    std::memcpy(data() + KeyOffset() - sizeof(size), &size, sizeof(size));
  }
}

Object* Object::New(const Shape& shape, std::string_view key, size_t value_size) {
  KIWI_CHECK(key.size() <= UINT32_MAX && value_size <= UINT32_MAX, "object too large");
  void* memory = TakeBlock(SizeFor(shape, key.size(), value_size));
  auto* object = new (memory) Object(shape, key.size(), value_size);
  std::memcpy(object->data() + object->KeyOffset(), key.data(), key.size());
  if (key.size() > kUsualKeyMax) new (object->End() - sizeof(KeyMemo)) KeyMemo;
  return object;
}

void Object::Free(Object* object) {
  if (object->cold()) [[unlikely]]
    object->ReleaseStub();
  ReturnBlock(object, object->node_bytes());
}

bool Object::ReuseAs(const Shape& shape, size_t value_size) {
  const size_t key_bytes = key_size();
  if (cold() || KeyOffsetFor(FlagsFor(shape, key_bytes)) != KeyOffset()) return false;
  if (value_size != value_size_ &&
      AllocationSize(SizeFor(shape, key_bytes, value_size)) != node_bytes()) {
    return false;
  }
  new (this) Object(shape, key_bytes, value_size);
  return true;
}

Body* Object::body() const { return has_body() ? Resident().own_body() : nullptr; }

Body* Object::own_body() const {
  if ((flags_ & (kBodyFlag | kColdFlag)) != kBodyFlag) return nullptr;
  Body* body;
  std::memcpy(&body, data() + ValueOffset(), sizeof(body));
  return body;
}

void Object::set_body(Body* body) {
  std::memcpy(mutable_value(), &body, sizeof(body));
  flags_ &= static_cast<uint8_t>(~kExpiringFieldsFlag);
  if (body->field_expiries() != nullptr) flags_ |= kExpiringFieldsFlag;
}

const FieldExpiries* Object::ExpiriesOfBody() const { return body()->field_expiries(); }

int64_t Object::EndOfHashMs() const {
  const FieldExpiries& fields = *ExpiriesOfBody();
  if (fields.size() < body()->size()) return expire_at_ms();
  return has_expiry() ? std::min(expire_at_ms(), fields.last_ms()) : fields.last_ms();
}

int64_t Object::DueOfHashMs() const {
  const int64_t first_ms = ExpiriesOfBody()->first_ms();
  return has_expiry() ? std::min(expire_at_ms(), first_ms) : first_ms;
}

size_t Object::node_bytes() const {
  return AllocationSize(sizeof(Object) + ValueOffset() + BytesAfterKey(key_size(), value_size_));
}

char* Object::End() const {
  return reinterpret_cast<char*>(const_cast<Object*>(this)) + node_bytes();
}

uint64_t Object::KeyHash(uint64_t seed) const {
  const auto compute = [&] { return Hash64(key(), seed); };
  return key_size() <= kUsualKeyMax ? compute() : Remembered(MemoBefore(End()).hash, compute);
}

uint16_t Object::Slot() const {
  const auto compute = [&]() -> uint64_t { return KeySlot(key()); };
  return static_cast<uint16_t>(
      key_size() <= kUsualKeyMax ? compute() : Remembered(MemoBefore(End()).slot, compute));
}

size_t Object::memory_bytes() const {
  if (cold()) [[unlikely]]
    return stub().memory_bytes;
  const Body* beside = own_body();
  return FootprintOf(node_bytes()) + (beside != nullptr ? beside->memory_bytes() : 0);
}

}  // namespace kiwi::keyspace
