#include "keyspace/page.h"

#include "base/coding.h"
#include "base/hash.h"
#include "keyspace/slot_table.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

constexpr uint8_t kHasExpiry = 1;
constexpr uint8_t kRaw = 2;

bool TakePageHead(std::string_view* in, PageHead* head) {
  uint64_t database = 0;
  uint32_t prefix = 0;
  uint8_t depth = 0;
  if (!GetVarint(in, &database) || !GetFixed(in, &head->slot) || !GetFixed(in, &prefix) ||
      !GetFixed(in, &depth) || !GetVarint(in, &head->count)) {
    return false;
  }
  head->database = static_cast<uint32_t>(database);
  head->first_hash = uint64_t{prefix} << 32;
  head->depth = depth;
  const bool aligned = depth >= 32 || (head->first_hash << depth) == 0;
  return database <= UINT32_MAX && head->slot < kSlotCount && depth <= SlotTable::kDepthMax &&
         aligned && head->count > 0 && head->count <= in->size();
}

}  // namespace

void AppendObjectHead(const Object& object, std::string* out) {
  out->push_back(static_cast<char>(static_cast<uint8_t>(object.type()) | object.encoding() << 4));
  out->push_back(
      static_cast<char>((object.has_expiry() ? kHasExpiry : 0) | (object.raw() ? kRaw : 0)));
  PutFixed(out, object.access().bits());
  if (object.has_expiry()) PutFixed(out, object.expire_at_ms());
  PutLengthPrefixed(out, object.key());
}

bool TakeObjectHead(std::string_view* in, ObjectHead* head) {
  uint8_t type_encoding = 0;
  uint8_t flags = 0;
  Object::Shape& shape = head->shape;
  uint32_t access = 0;
  if (!GetFixed(in, &type_encoding) || !GetFixed(in, &flags) || !GetFixed(in, &access)) {
    return false;
  }
  shape.access = Access::FromBits(access);
  if (FindType(type_encoding & 0x0f) == nullptr || (flags & ~(kHasExpiry | kRaw)) != 0)
    return false;
  shape.type = static_cast<Type>(type_encoding & 0x0f);
  shape.encoding = type_encoding >> 4;
  shape.raw = (flags & kRaw) != 0;
  shape.expire_at_ms = kNoExpiry;
  if ((flags & kHasExpiry) != 0 && !GetFixed(in, &shape.expire_at_ms)) return false;
  return GetLengthPrefixed(in, &head->key) && head->key.size() <= UINT32_MAX;
}

void AppendPage(PageHead head, std::span<const Object* const> objects, std::string* out) {
  head.count = 0;
  for (const Object* object : objects) head.count += !object->has_body();
  if (head.count == 0) return;
  PutVarint(out, head.database);
  PutFixed(out, head.slot);
  PutFixed(out, static_cast<uint32_t>(head.first_hash >> 32));
  PutFixed(out, static_cast<uint8_t>(head.depth));
  PutVarint(out, head.count);
  for (const Object* object : objects) {
    if (object->has_body()) continue;
    AppendObjectHead(*object, out);
    PutLengthPrefixed(out, object->value());
  }
}

Status TakePage(std::string_view* in, FunctionRef<Status(const PageHead&)> begin,
                FunctionRef<Status(const ObjectHead&, std::string_view value)> visit,
                FunctionRef<Status(const ObjectHead&)> malformed_value) {
  const Status malformed{StatusCode::kCorruption, "malformed page"};
  PageHead page;
  if (!TakePageHead(in, &page)) return malformed;
  KIWI_RETURN_IF_ERROR(begin(page));
  for (uint64_t i = 0; i < page.count; ++i) {
    ObjectHead head;
    std::string_view value;
    if (!TakeObjectHead(in, &head) || !GetLengthPrefixed(in, &value) || value.size() > UINT32_MAX) {
      return malformed;
    }
    const bool valid = RowOf(head.shape.type).valid_inside(head.shape.encoding, value);
    KIWI_RETURN_IF_ERROR(valid ? visit(head, value) : malformed_value(head));
  }
  return {};
}

}  // namespace kiwi::keyspace
