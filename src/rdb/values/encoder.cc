#include "rdb/values/encoder.h"

#include <algorithm>
#include <limits>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "keyspace/types/listpack.h"
#include "rdb/format/output.h"
#include "rdb/values/packed.h"

namespace kiwi::commands {

using keyspace::Cow;
using keyspace::PendingEntry;
using keyspace::Stream;
using keyspace::StreamConsumer;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamLeaf;

namespace {

constexpr uint8_t kListpackEnd = 0xff;
constexpr size_t kIdBytes = 16;

// --- writing ---

void PutRawId(std::string* out, StreamId id) {
  PutBigEndian(out, id.ms);
  PutBigEndian(out, id.seq);
}

void PutId(std::string* out, StreamId id) {
  PutLength(out, id.ms);
  PutLength(out, id.seq);
}

void PutLeaf(std::string* out, const StreamLeaf& leaf) {
  PutLength(out, kIdBytes);
  PutRawId(out, leaf.first());
  PutLength(out, leaf.listpack_bytes());
  PutFixed(out, static_cast<uint32_t>(leaf.listpack_bytes()));
  // The number of elements, which need not be known.
  PutFixed(out, std::numeric_limits<uint16_t>::max());
  keyspace::AppendListpackNumber(leaf.live(), out);
  keyspace::AppendListpackNumber(leaf.deleted(), out);
  keyspace::AppendToListpack(leaf.block(), out);
  out->push_back(static_cast<char>(kListpackEnd));
}

void PutGroup(std::string* out, const StreamGroup& group,
              FunctionRef<int64_t(int64_t)> to_unix_ms) {
  PutString(out, group.name);
  PutId(out, group.last_id);
  PutLength(out, static_cast<uint64_t>(group.entries_read));
  PutLength(out, group.pending().size());
  group.pending().ForEach([&](const PendingEntry& entry) {
    PutRawId(out, entry.id);
    PutFixed(out, to_unix_ms(entry.delivered_ms));
    PutLength(out, entry.deliveries);
  });
  PutLength(out, group.consumers().size());
  group.consumers().ForEach([&](const Cow<StreamConsumer>& consumer) {
    PutString(out, *consumer->name);
    PutFixed(out, to_unix_ms(consumer->seen_ms));
    PutLength(out, consumer->pending.size());
    consumer->pending.ForEach([&](const StreamId& id) { PutRawId(out, id); });
  });
}

// --- reading ---

bool GetRawId(std::string_view* in, StreamId* id) {
  return GetBigEndian(in, &id->ms) && GetBigEndian(in, &id->seq);
}

bool GetId(std::string_view* in, StreamId* id) {
  return GetPlainLength(in, &id->ms) && GetPlainLength(in, &id->seq);
}

bool GetLeaf(std::string_view* in, Stream* stream) {
  std::string key;
  std::string listpack;
  if (!GetString(in, &key) || key.size() != kIdBytes || !GetString(in, &listpack)) return false;
  std::string_view key_bytes = key;
  std::string_view elements;
  uint16_t count = 0;
  StreamId first;
  int64_t live = 0;
  int64_t deleted = 0;
  if (!GetRawId(&key_bytes, &first) || !OpenListpack(listpack, &elements, &count)) return false;
  if (!keyspace::TakeListpackNumber(&elements, &live) ||
      !keyspace::TakeListpackNumber(&elements, &deleted)) {
    return false;
  }
  constexpr int64_t kMost = std::numeric_limits<uint32_t>::max();
  if (live < 0 || live > kMost || deleted < 0 || deleted > kMost) return false;
  std::string block;
  for (keyspace::ListpackElement element; !elements.empty(); block.append(element.packed)) {
    if (!keyspace::TakeListpackElement(&elements, &element)) return false;
  }
  return stream->LoadLeaf(first, static_cast<uint32_t>(live), static_cast<uint32_t>(deleted),
                          block);
}

// A pending entry as a payload lists it before the consumers, each of which then names its ids.
struct Delivery {
  StreamId id;
  int64_t delivered_ms = 0;
  uint64_t deliveries = 0;
};

bool GetDeliveries(std::string_view* in, std::vector<Delivery>* deliveries) {
  uint64_t count = 0;
  if (!GetPlainLength(in, &count)) return false;
  for (; count > 0; --count) {
    Delivery delivery;
    if (!GetRawId(in, &delivery.id) || !GetFixed(in, &delivery.delivered_ms)) return false;
    if (!GetPlainLength(in, &delivery.deliveries)) return false;
    if (!deliveries->empty() && delivery.id <= deliveries->back().id) return false;
    deliveries->push_back(delivery);
  }
  return true;
}

bool GetConsumer(uint8_t type, std::string_view* in, const std::vector<Delivery>& deliveries,
                 StreamGroup* group) {
  std::string name;
  int64_t seen_ms = 0;
  int64_t active_ms = 0;  // when it last received an entry, which Kiwi does not keep
  uint64_t count = 0;
  if (!GetString(in, &name) || !GetFixed(in, &seen_ms)) return false;
  if (type == kTypeStreamListpacks3 && !GetFixed(in, &active_ms)) return false;
  if (!GetPlainLength(in, &count) || group->FindConsumer(name) != nullptr) return false;
  StreamConsumer& consumer = group->SeeConsumer(name, seen_ms);
  for (; count > 0; --count) {
    StreamId id;
    if (!GetRawId(in, &id) || group->pending().Find(id) != nullptr) return false;
    const auto delivery = std::lower_bound(deliveries.begin(), deliveries.end(), id,
                                           [](const Delivery& d, StreamId i) { return d.id < i; });
    if (delivery == deliveries.end() || delivery->id != id) return false;
    PendingEntry& entry = group->Assign(id, consumer);
    entry.delivered_ms = delivery->delivered_ms;
    entry.deliveries = delivery->deliveries;
  }
  return true;
}

bool GetGroup(uint8_t type, std::string_view* in, Stream* stream) {
  std::string name;
  uint64_t read = 0;
  uint64_t count = 0;
  if (!GetString(in, &name)) return false;
  StreamGroup group(name);
  if (!GetId(in, &group.last_id)) return false;
  if (type != kTypeStreamListpacks) {
    if (!GetPlainLength(in, &read)) return false;
    group.entries_read = static_cast<int64_t>(read);
  } else {
    group.entries_read = stream->EntriesAddedUpTo(group.last_id);
  }
  std::vector<Delivery> deliveries;
  if (!GetDeliveries(in, &deliveries) || !GetPlainLength(in, &count)) return false;
  for (; count > 0; --count) {
    if (!GetConsumer(type, in, deliveries, &group)) return false;
  }
  return group.pending().size() == deliveries.size() && stream->AddGroup(std::move(group));
}

}  // namespace

std::string EncodeStreamDump(const Stream& stream, FunctionRef<int64_t(int64_t)> to_unix_ms) {
  std::string out;
  out.push_back(static_cast<char>(kTypeStreamListpacks2));
  PutLength(&out, stream.leaf_count());
  stream.ForEachLeaf([&](const StreamLeaf& leaf) { PutLeaf(&out, leaf); });
  PutLength(&out, stream.size());
  PutId(&out, stream.last_id);
  PutId(&out, stream.first_entry());
  PutId(&out, stream.max_deleted_id);
  PutLength(&out, stream.entries_added);
  PutLength(&out, stream.groups().size());
  stream.groups().ForEach(
      [&](const Cow<StreamGroup>& group) { PutGroup(&out, *group, to_unix_ms); });
  PutFooter(&out);
  return out;
}

bool DecodeStreamDump(uint8_t type, std::string_view in, Stream* stream) {
  uint64_t count = 0;
  if (!GetPlainLength(&in, &count)) return false;
  for (; count > 0; --count) {
    if (!GetLeaf(&in, stream)) return false;
  }
  uint64_t size = 0;
  if (!GetPlainLength(&in, &size) || size != stream->size()) return false;
  if (!GetId(&in, &stream->last_id) || stream->last_id < stream->last_entry()) return false;
  stream->entries_added = size;
  if (type != kTypeStreamListpacks) {
    StreamId first;  // which the leaves tell
    if (!GetId(&in, &first) || !GetId(&in, &stream->max_deleted_id)) return false;
    if (!GetPlainLength(&in, &stream->entries_added)) return false;
  }
  if (!GetPlainLength(&in, &count)) return false;
  for (; count > 0; --count) {
    if (!GetGroup(type, &in, stream)) return false;
  }
  return in.empty();
}

}  // namespace kiwi::commands
