#include "keyspace/rdb/values/encoder.h"

#include <algorithm>

#include "base/check.h"
#include "base/coding.h"
#include "keyspace/json/printer.h"
#include "keyspace/old_rules.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/packed.h"
#include "keyspace/scripts.h"
#include "keyspace/types/json_value.h"
#include "keyspace/types/listpack.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"

namespace kiwi::rdb {
namespace {

using keyspace::Cow;
using keyspace::Element;
using keyspace::ElementCursor;
using keyspace::PendingEntry;
using keyspace::Stream;
using keyspace::StreamConsumer;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamLeaf;
using keyspace::StreamProducers;
using keyspace::Type;

constexpr size_t kListNodeBytes = 4096;

void PutRawId(std::string* out, StreamId id) {
  PutBigEndian(out, id.ms);
  PutBigEndian(out, id.seq);
}

void PutId(std::string* out, StreamId id) {
  PutLength(out, id.ms);
  PutLength(out, id.seq);
}

size_t CountPackedElements(std::string_view packed) {
  size_t count = 0;
  for (std::string_view element; keyspace::TakeElement(&packed, &element);) ++count;
  return count;
}

// Without `counted`, the listpack does not state its number of elements. That is legal, but some
// parsers, such as that of RedisShake, fail on it.
void PutLeaf(std::string* out, const StreamLeaf& leaf, bool counted) {
  PutLength(out, kRawIdBytes);
  PutRawId(out, leaf.first());
  std::string elements;
  elements.reserve(leaf.listpack_bytes());
  keyspace::AppendListpackNumber(leaf.live(), &elements);
  keyspace::AppendListpackNumber(leaf.deleted(), &elements);
  keyspace::AppendToListpack(leaf.block(), &elements);
  PutListpack(out, elements, counted ? 2 + CountPackedElements(leaf.block()) : kCountUnknown);
}

// Returns the oldest RDB type that can hold the stream's state. Replicas always get kStream2.
TypeCode CodeOf(const Stream& stream, Audience audience) {
  if (audience == Audience::kReplica) return TypeCode::kStream2;
  const bool has_producers = stream.producers() != nullptr && stream.producers()->in_use();
  TypeCode code = has_producers ? TypeCode::kStream5 : TypeCode::kStream2;
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    if (group->consumer_count() > 0) code = std::max(code, TypeCode::kStream3);
    if (!group->released().empty()) code = TypeCode::kStream5;
  });
  return code;
}

// Returns a copy of the group in which entries released by XNACK belong to a consumer named "".
// Formats before kStream5 require every pending entry to have a consumer.
StreamGroup WithoutReleased(StreamGroup group) {
  const StreamConsumer* const existing = group.FindConsumer("");
  StreamConsumer& nameless = group.SeeConsumer("", existing != nullptr ? existing->seen_ms : 0);
  while (!group.released().empty())
    group.Assign(group.released().back().id, nameless, /*delivered_ms=*/0);
  return group;
}

void PutGroup(std::string* out, TypeCode code, const StreamGroup& group,
              const keyspace::AccessContext& access) {
  PutString(out, group.name);
  PutId(out, group.last_id);
  PutLength(out, static_cast<uint64_t>(group.entries_read));
  PutLength(out, group.pending().size());
  group.pending().ForEach([&](const PendingEntry& entry) {
    PutRawId(out, entry.id);
    PutFixed<int64_t>(out, entry.released() ? 0 : access.ToUnixMs(entry.delivered_ms));
    PutLength(out, entry.deliveries);
  });
  PutLength(out, group.consumer_count());
  group.ForEachConsumer([&](const StreamConsumer& consumer) {
    PutString(out, *consumer.name);
    PutFixed(out, access.ToUnixMs(consumer.seen_ms));
    if (code >= TypeCode::kStream3) {
      const bool never = consumer.active_ms == StreamConsumer::kNever;
      PutFixed(out, never ? StreamConsumer::kNever : access.ToUnixMs(consumer.active_ms));
    }
    PutLength(out, consumer.pending.size());
    consumer.pending.ForEach([&](const StreamId& id) { PutRawId(out, id); });
  });
  if (code != TypeCode::kStream5) return;
  PutLength(out, group.released().size());
  group.released().ForEach([&](const keyspace::ReleasedEntry& entry) { PutRawId(out, entry.id); });
}

void PutProducers(std::string* out, const StreamProducers& producers) {
  PutLength(out, producers.limits.duration_s);
  PutLength(out, producers.limits.records);
  PutLength(out, producers.producer_count());
  producers.ForEach([&](const StreamProducers::Producer& producer) {
    PutString(out, *producer.name);
    PutLength(out, producer.by_age.size());
    producer.by_age.ForEach([&](const StreamProducers::IdmpRecord& record) {
      PutString(out, *record.name);
      PutId(out, record.id);
    });
  });
  PutLength(out, producers.added);
  PutLength(out, producers.duplicates);
}

std::string EncodeElements(TypeCode code, const ElementCursor& cursor) {
  std::string out;
  PutFixed(&out, code);
  PutLength(&out, cursor.size);
  cursor.for_each([&](const Element& element) {
    PutString(&out, element.text);
    if (code == TypeCode::kHash) PutString(&out, element.value);
    if (code == TypeCode::kZset) PutFixed(&out, element.score);
  });
  return out;
}

std::string EncodeExpiringHash(const ElementCursor& cursor, const keyspace::AccessContext& access) {
  std::string out;
  PutFixed(&out, TypeCode::kHashValkeyExpiry);
  PutLength(&out, cursor.size);
  cursor.for_each([&](const Element& field) {
    PutString(&out, field.text);
    PutString(&out, field.value);
    const bool expires = field.expire_at_ms != keyspace::kNoExpiry;
    PutFixed(&out, expires ? std::max<int64_t>(access.ToUnixMs(field.expire_at_ms), 0) : -1);
  });
  return out;
}

std::string EncodeList(const ElementCursor& cursor) {
  std::string nodes;
  size_t node_count = 0;
  std::string elements;
  size_t element_count = 0;
  const auto finish_node = [&] {
    PutLength(&nodes, kListpackNode);
    PutListpack(&nodes, elements, element_count);
    ++node_count;
    elements.clear();
    element_count = 0;
  };
  cursor.for_each([&](const Element& element) {
    if (element_count > 0 && elements.size() + element.text.size() > kListNodeBytes) finish_node();
    keyspace::AppendListpackElement(element.text, &elements);
    ++element_count;
  });
  finish_node();
  std::string header;
  PutFixed(&header, TypeCode::kListListpacks);
  PutLength(&header, node_count);
  nodes.insert(0, header);
  return nodes;
}

}  // namespace

std::string EncodeString(std::string_view bytes) {
  std::string out;
  out.reserve(bytes.size() + 32);  // room for the header and the DUMP footer
  PutFixed(&out, TypeCode::kString);
  PutString(&out, bytes);
  return out;
}

std::string EncodeDocument(std::string_view text) {
  std::string out;
  out.reserve(text.size() + 48);  // room for the header and the DUMP footer
  PutFixed(&out, TypeCode::kModule2);
  PutLength(&out, kJsonTextId);
  PutLength(&out, static_cast<uint64_t>(ModulePart::kText));
  PutString(&out, text);
  PutLength(&out, static_cast<uint64_t>(ModulePart::kEnd));
  return out;
}

std::string EncodeStream(const Stream& stream, const keyspace::AccessContext& access,
                         Audience audience) {
  const TypeCode code = CodeOf(stream, audience);
  std::string out;
  PutFixed(&out, code);
  PutLength(&out, stream.leaf_count());
  // A script can store the result of DUMP, so entries of lower levels keep theirs.
  const bool counted =
      audience == Audience::kReplica || !Follows(access, keyspace::old::kUncountedListpacks);
  stream.ForEachLeaf([&](const StreamLeaf& leaf) { PutLeaf(&out, leaf, counted); });
  PutLength(&out, stream.size());
  PutId(&out, stream.last_id);
  PutId(&out, stream.first_entry());
  PutId(&out, stream.max_deleted_id);
  PutLength(&out, stream.entries_added);
  PutLength(&out, stream.groups().size());
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    if (code == TypeCode::kStream5 || group->released().empty()) {
      PutGroup(&out, code, *group, access);
    } else {
      PutGroup(&out, code, WithoutReleased(*group), access);
    }
  });
  if (code == TypeCode::kStream5) {
    const StreamProducers none;
    PutProducers(&out, stream.producers() != nullptr ? *stream.producers() : none);
  }
  return out;
}

std::string EncodeCollection(Type type, const ElementCursor& cursor,
                             const keyspace::AccessContext& access) {
  switch (type) {
    case Type::kList:
      return EncodeList(cursor);
    case Type::kSet:
      return EncodeElements(TypeCode::kSet, cursor);
    case Type::kZset:
      return EncodeElements(TypeCode::kZset, cursor);
    case Type::kHash:
      if (cursor.has_expiring_fields) return EncodeExpiringHash(cursor, access);
      return EncodeElements(TypeCode::kHash, cursor);
    default:
      break;
  }
  KIWI_CHECK(false, "the type is not a collection");
  return {};
}

keyspace::ElementRange EncodedRange(Type type) { return {.reverse = type == Type::kZset}; }

std::string EncodeValue(const keyspace::Object& object, const keyspace::AccessContext& access,
                        Audience audience) {
  const Type type = object.type();
  if (type == Type::kString) {
    keyspace::StringScratch scratch;
    return EncodeString(StringBytes(object, scratch));
  }
  if (type == Type::kStream) return EncodeStream(StreamOf(object), access, audience);
  if (type == Type::kJson) return EncodeDocument(json::ToText(JsonOf(object)));
  return EncodeCollection(type, WalkElements(object, EncodedRange(type)), access);
}

std::string EncodeFunctions(keyspace::Keyspace& keyspace) {
  std::string out;
  for (const keyspace::LibraryRef& library : keyspace.scripts().Libraries()) {
    PutFixed(&out, Opcode::kFunction);
    PutString(&out, library->text);
  }
  return out;
}

std::string DumpKey(const keyspace::Db& db, std::string_view key) {
  const keyspace::Object* const object = db.Find(key);
  return object == nullptr ? std::string() : SealPayload(EncodeValue(*object, db.access()));
}

std::string DumpFunctions(keyspace::Keyspace& keyspace) {
  return SealPayload(EncodeFunctions(keyspace));
}

}  // namespace kiwi::rdb
