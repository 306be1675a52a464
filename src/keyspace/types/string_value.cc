#include "keyspace/types/string_value.h"

#include <algorithm>
#include <cstring>
#include <string>

#include "base/numbers.h"
#include "base/thresholds.h"
#include "keyspace/blob.h"
#include "keyspace/edit.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kEmbstrMax = 44;  // the longest string that Redis calls "embstr"

std::optional<int64_t> ParseCanonical(std::string_view s) {
  int64_t value = 0;
  if (s.size() > kMaxInt64Chars || !ParseInt64(s, &value)) return std::nullopt;
  return value;
}

int64_t IntValue(const Object& object) {
  int64_t value;
  std::memcpy(&value, object.value().data(), sizeof(value));
  return value;
}

const Blob& BlobOf(const Object& object) { return static_cast<const Blob&>(*object.body()); }

// Returns the string's blob for a change in place. A pinned blob is first replaced with a clone.
Blob& WritableBlob(Edit& edit) {
  const Object& object = *edit.object();
  if (BlobOf(object).pinned()) edit.PutBody(object.shape(), object.body()->Clone(edit.home()));
  return static_cast<Blob&>(*edit.object()->body());
}

void PutInt(Edit& edit, int64_t value, int64_t expire_at_ms) {
  char bytes[sizeof(value)];
  std::memcpy(bytes, &value, sizeof(value));
  edit.Put({.type = Type::kString,
            .encoding = kStringInt,
            .expire_at_ms = expire_at_ms,
            .access = edit.access()},
           {bytes, sizeof(bytes)});
}

// Replaces the value with a raw string of `size` bytes, which `fill` writes.
void PutFilled(Edit& edit, size_t size, int64_t expire_at_ms, FunctionRef<void(char*)> fill) {
  Object::Shape shape{.type = Type::kString,
                      .encoding = size <= kInlineValueMax ? kStringInline : kStringBlob,
                      .raw = true,
                      .expire_at_ms = expire_at_ms,
                      .access = edit.access()};
  if (size <= kInlineValueMax) {
    char value[kInlineValueMax];
    fill(value);
    edit.Put(shape, {value, size});
    return;
  }
  auto* blob = new Blob(edit.home());
  blob->Resize(size);
  fill(blob->mutable_data());
  edit.PutBody(shape, blob);
}

// Replaces the value with a raw string: `head`, then `zeros` zero bytes, then `bytes`.
void PutRaw(Edit& edit, std::string_view head, size_t zeros, std::string_view bytes,
            int64_t expire_at_ms) {
  const size_t size = head.size() + zeros + bytes.size();
  PutFilled(edit, size, expire_at_ms, [&](char* to) {
    to = std::copy(head.begin(), head.end(), to);
    std::memset(to, 0, zeros);
    std::copy(bytes.begin(), bytes.end(), to + zeros);
  });
}

// Writes `bytes` at `offset` in an existing string, padding it with zeros up to that offset.
size_t Overwrite(Edit& edit, size_t offset, std::string_view bytes) {
  Object* object = edit.object();
  const size_t old_size = StringLength(*object);
  const size_t size = std::max(old_size, offset + bytes.size());
  const size_t zeros = offset > old_size ? offset - old_size : 0;
  if (object->encoding() == kStringBlob) {
    edit.Touch();
    Blob& blob = WritableBlob(edit);
    const auto before = static_cast<int64_t>(blob.memory_bytes());
    blob.WillChange(offset, bytes.size());
    blob.Resize(size);
    std::memset(blob.mutable_data() + offset - zeros, 0, zeros);
    std::memcpy(blob.mutable_data() + offset, bytes.data(), bytes.size());
    edit.AddBytes(static_cast<int64_t>(blob.memory_bytes()) - before);
    return size;
  }
  StringScratch scratch;
  const std::string_view old = StringBytes(*object, scratch);
  if (object->encoding() == kStringInt || size > kInlineValueMax) {
    std::string head(old.substr(0, offset));
    std::string tail(bytes);
    if (offset + bytes.size() < old_size) tail.append(old.substr(offset + bytes.size()));
    PutRaw(edit, head, zeros, tail, object->expire_at_ms());
    return size;
  }
  Object::Shape shape = object->shape();
  shape.raw = true;
  edit.Reshape(shape, size);
  char* value = edit.object()->mutable_value();
  std::memset(value + offset - zeros, 0, zeros);
  std::memcpy(value + offset, bytes.data(), bytes.size());
  return size;
}

}  // namespace

std::string_view StringBytes(const Object& object, StringScratch& scratch) {
  switch (object.encoding()) {
    case kStringInt:
      return {scratch.digits, FormatInt64(scratch.digits, IntValue(object))};
    case kStringBlob:
      return BlobOf(object).bytes();
    default:
      return object.value();
  }
}

size_t StringLength(const Object& object) {
  if (object.encoding() == kStringInline) return object.value().size();
  StringScratch scratch;
  return StringBytes(object, scratch).size();
}

std::shared_ptr<const void> PinString(const Object& object) {
  if (object.encoding() != kStringBlob || BlobOf(object).size() > kMaxBytesAtOnce) return nullptr;
  return static_cast<Blob*>(object.body())->Pin();
}

std::optional<int64_t> StringAsInt(const Object& object) {
  if (object.encoding() == kStringInt) return IntValue(object);
  if (object.encoding() == kStringBlob) return std::nullopt;  // too long for an integer
  return ParseCanonical(object.value());
}

void StringSet(Db& db, std::string_view key, std::string_view value, int64_t expire_at_ms) {
  Edit edit(db, key, Edit::OldValue::kIgnored);
  if (const auto number = ParseCanonical(value); number.has_value()) {
    PutInt(edit, *number, expire_at_ms);
  } else if (value.size() <= kInlineValueMax) {
    edit.Put({.type = Type::kString,
              .encoding = kStringInline,
              .expire_at_ms = expire_at_ms,
              .access = edit.access()},
             value);
  } else if (Blob* const uploaded = edit.AdoptUpload(value); uploaded != nullptr) {
    edit.PutBody({.type = Type::kString,
                  .encoding = kStringBlob,
                  .raw = true,
                  .expire_at_ms = expire_at_ms,
                  .access = edit.access()},
                 uploaded);
  } else {
    PutRaw(edit, "", 0, value, expire_at_ms);
  }
}

void StringSetInt(Db& db, std::string_view key, int64_t value, int64_t expire_at_ms) {
  Edit edit(db, key, Edit::OldValue::kIgnored);
  PutInt(edit, value, expire_at_ms);
}

size_t StringAppend(Db& db, std::string_view key, std::string_view bytes) {
  {
    Edit edit(db, key);
    if (edit.object() != nullptr) return Overwrite(edit, StringLength(*edit.object()), bytes);
  }
  StringSet(db, key, bytes, kNoExpiry);
  return bytes.size();
}

size_t StringSetRange(Db& db, std::string_view key, size_t offset, std::string_view bytes) {
  Edit edit(db, key);
  if (edit.object() != nullptr) {
    return bytes.empty() ? StringLength(*edit.object()) : Overwrite(edit, offset, bytes);
  }
  if (bytes.empty()) return 0;
  PutRaw(edit, "", offset, bytes, kNoExpiry);
  return offset + bytes.size();
}

void StringBuild(Db& db, std::string_view key, size_t size, int64_t expire_at_ms,
                 FunctionRef<void(char*)> fill) {
  Edit edit(db, key);
  PutFilled(edit, size, expire_at_ms, fill);
}

char* StringOpen(Db& db, std::string_view key, size_t offset, size_t size) {
  Edit edit(db, key);
  const Object* const old = edit.object();
  const size_t end = offset + size;
  if (old == nullptr) {
    PutRaw(edit, "", end, "", kNoExpiry);
  } else if (StringLength(*old) < end) {
    Overwrite(edit, end, "");
  } else if (old->encoding() == kStringInt) {
    StringScratch scratch;
    PutRaw(edit, StringBytes(*old, scratch), 0, "", old->expire_at_ms());
  }
  edit.Touch();
  Object& object = *edit.object();
  if (object.encoding() == kStringInline) {
    object.set_raw();
    return object.mutable_value() + offset;
  }
  Blob& blob = WritableBlob(edit);
  blob.WillChange(offset, size);
  return blob.mutable_data() + offset;
}

// --- the type's row ---

namespace {

std::string_view StringEncodingName(const Object& object) {
  if (object.encoding() == kStringInt) return "int";
  const bool embedded =
      object.encoding() == kStringInline && !object.raw() && object.value().size() <= kEmbstrMax;
  return embedded ? "embstr" : "raw";
}

bool IsValidInlineString(uint8_t encoding, std::string_view value) {
  return encoding == kStringInline || (encoding == kStringInt && value.size() == sizeof(int64_t));
}

Body* LoadStringValue(uint8_t encoding, int home, uint64_t /*hash_seed*/, ValueSource& in) {
  return encoding == kStringBlob ? Blob::Load(home, in, [](std::string_view) { return true; })
                                 : nullptr;
}

void DigestString(const Object& object, Digest& digest) {
  StringScratch scratch;
  std::string bytes = "string:";
  digest.Add(bytes.append(StringBytes(object, scratch)));
}

}  // namespace

const TypeSpec kStringType = {.name = "string",
                              .encoding_name = StringEncodingName,
                              .valid_inside = IsValidInlineString,
                              .load = LoadStringValue,
                              .digest = DigestString};

}  // namespace kiwi::keyspace
