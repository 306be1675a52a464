#include "keyspace/types/json_value.h"

#include "base/thresholds.h"
#include "keyspace/blob.h"
#include "keyspace/edit.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

json::Value JsonOf(const Object& object) {
  if (object.encoding() == kJsonInline) return json::Value(object.value().data());
  return json::Value(static_cast<const Blob&>(*object.body()).bytes().data());
}

void JsonSet(Db& db, std::string_view key, std::string_view block) {
  Edit(db, key).PutBlock(Type::kJson, kJsonInline, block);
}

void JsonApply(Db& db, std::string_view key, const json::Patch& patch) {
  if (patch.change_count() == 0) return;
  Edit edit(db, key);
  const size_t size = patch.new_size();
  if (patch.change_count() > 1 || edit.object()->encoding() == kJsonInline ||
      size <= kInlineValueMax) {
    return edit.PutBlock(Type::kJson, kJsonInline, patch.Apply());
  }
  edit.Touch();
  auto& blob = static_cast<Blob&>(*edit.object()->body());
  const auto before = static_cast<int64_t>(blob.memory_bytes());
  patch.ForEachOverwritten(
      [&blob](size_t offset, size_t bytes) { blob.WillChange(offset, bytes); });
  // The allocator's size classes grow geometrically, so an exact size makes appending cheap enough.
  if (size > patch.old_size()) blob.Resize(size);
  patch.ApplyInPlace(blob.mutable_data());
  if (size < patch.old_size()) blob.Resize(size);
  edit.AddBytes(static_cast<int64_t>(blob.memory_bytes()) - before);
}

// --- the type's row ---

namespace {

std::string_view JsonEncodingName(const Object&) { return "raw"; }

bool IsValidInlineJson(uint8_t encoding, std::string_view value) {
  return encoding == kJsonInline && json::IsValid(value);
}

Body* LoadJsonValue(uint8_t encoding, int home, uint64_t /*hash_seed*/, ValueSource& in) {
  const auto valid = [](std::string_view block) { return json::IsValid(block); };
  return encoding == kJsonBlob ? Blob::Load(home, in, valid) : nullptr;
}

void DigestJson(const Object& object, Digest& digest) {
  digest.Add("json");
  digest.Add(JsonOf(object).packed());
}

}  // namespace

const TypeSpec kJsonType = {.name = "ReJSON-RL",
                            .encoding_name = JsonEncodingName,
                            .valid_inside = IsValidInlineJson,
                            .load = LoadJsonValue,
                            .digest = DigestJson};

}  // namespace kiwi::keyspace
