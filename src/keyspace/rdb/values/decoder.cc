#include "keyspace/rdb/values/decoder.h"

#include <algorithm>
#include <cmath>
#include <functional>
#include <unordered_set>

#include "base/hash.h"
#include "base/numbers.h"
#include "keyspace/json/parser.h"
#include "keyspace/rdb/format/value_parser.h"
#include "keyspace/rdb/values/packed.h"
#include "keyspace/settings.h"
#include "keyspace/types/listpack.h"

namespace kiwi::rdb {
namespace {

static_assert(Input::kStringBytesMax == keyspace::kStringBytesMax);

// Reads a type code. Returns null if it is unknown.
const Layout* ReadLayout(Input& in) {
  TypeCode code{};
  return in.ReadFixed(&code) ? FindLayout(code) : nullptr;
}

// Returns true if there is at least one item and no name occurs twice.
template <typename Items, typename Name>
bool HasUniqueNames(const Items& items, Name name) {
  std::unordered_set<std::string_view, StringHash> seen;
  for (const auto& item : items) {
    if (!seen.insert(name(item)).second) return false;
  }
  return !items.empty();
}

bool ReadStringWithin(Input& in, std::string* out, int64_t& bytes_left) {
  bytes_left -= static_cast<int64_t>(in.NextDecompressedBytes());
  return bytes_left >= 0 && in.ReadString(out);
}

// Decodes every kind of value except streams.
class ElementDecoder final : public ValueVisitor {
 public:
  ElementDecoder(const Layout& layout, DecodedValue* value, int64_t* bytes_left)
      : code_(layout.code), kind_(layout.kind), value_(*value), bytes_left_(*bytes_left) {}

  bool ConsumeString(Input& in, std::string* out) override {
    return ReadStringWithin(in, out, bytes_left_);
  }

  bool OnElement(std::string&& text) override {
    value_.elements.push_back(std::move(text));
    return true;
  }

  bool OnField(std::string&& field, std::string&& value) override {
    value_.fields.emplace_back(std::move(field), std::move(value));
    return true;
  }

  bool OnFieldExpiry(int64_t at_ms) override {
    value_.field_expiries.resize(value_.fields.size(), keyspace::kNoExpiry);
    value_.field_expiries.back() = at_ms;
    return true;
  }

  bool OnScore(std::string&& member, double score) override {
    value_.scores.emplace_back(std::move(member), score);
    return !std::isnan(score);
  }

  bool OnBlock(Packing packing, std::string_view block) override {
    if (kind_ != ValueKind::kHash && kind_ != ValueKind::kZset) {
      return UnpackWithin(packing, block, &value_.elements);
    }
    std::vector<std::string> elements;
    const size_t width = code_ == TypeCode::kHashListpackExpiry ? 3 : 2;
    if (!UnpackWithin(packing, block, &elements) || elements.size() % width != 0) return false;
    for (size_t i = 0; i < elements.size(); i += width) {
      if (!AddPair(std::move(elements[i]), std::move(elements[i + 1]))) return false;
      if (width == 3 && !AddExpiry(elements[i + 2])) return false;
    }
    return true;
  }

  // Only kiwi-ctl reads CBOR, so that applying a write depends on no second parser.
  bool OnDocument(uint64_t id, std::string&& text) override {
    if (id != kJsonTextId) return false;
    bytes_left_ -= static_cast<int64_t>(json::ParserBytes(text));
    json::Meter meter = json::Meter::Unlimited();
    return bytes_left_ >= 0 && json::Parse(text, meter, &value_.document).ok();
  }

  bool OnModule(const std::string& /*name*/, uint64_t /*version*/, uint64_t /*parts*/) override {
    return false;
  }

 private:
  bool UnpackWithin(Packing packing, std::string_view block, std::vector<std::string>* elements) {
    // The memory to charge per unpacked element: the smallest packed size (2 bytes) times the
    // maximum growth.
    constexpr int64_t kElementBytes = 2 * kUnpackGrowthMax;
    if (static_cast<int64_t>(block.size()) * kUnpackGrowthMax > bytes_left_) {
      bytes_left_ = -1;
      return false;
    }
    const size_t before = elements->size();
    const bool valid = Unpack(packing, block, elements);
    bytes_left_ -= static_cast<int64_t>(elements->size() - before) * kElementBytes;
    return valid;
  }

  bool AddPair(std::string&& name, std::string&& text) {
    if (kind_ == ValueKind::kHash) return OnField(std::move(name), std::move(text));
    double score = 0;
    return ParseDouble(text, &score) && OnScore(std::move(name), score);
  }

  // A listpack holds 0 for a field that does not expire.
  bool AddExpiry(std::string_view text) {
    int64_t at_ms = 0;
    return ParseInt64(text, &at_ms) && at_ms >= 0 && (at_ms == 0 || OnFieldExpiry(at_ms));
  }

  const TypeCode code_;
  const ValueKind kind_;
  DecodedValue& value_;
  int64_t& bytes_left_;
};

keyspace::StreamId ToStreamId(EntryId id) { return {id.ms, id.seq}; }

class StreamDecoder final : public ValueVisitor {
 public:
  StreamDecoder(keyspace::Stream* stream, int64_t* bytes_left)
      : stream_(*stream), bytes_left_(*bytes_left) {}

  bool ConsumeString(Input& in, std::string* out) override {
    return ReadStringWithin(in, out, bytes_left_);
  }

  bool OnLeaf(std::string_view raw_id, std::string_view listpack) override {
    Input id_input(raw_id);
    EntryId first;
    if (raw_id.size() != kRawIdBytes || !ReadRawId(id_input, &first)) return false;
    std::string_view elements;
    uint16_t count = 0;
    int64_t live = 0;
    int64_t deleted = 0;
    if (!OpenListpack(listpack, &elements, &count)) return false;
    if (!keyspace::TakeListpackNumber(&elements, &live) ||
        !keyspace::TakeListpackNumber(&elements, &deleted)) {
      return false;
    }
    if (!std::in_range<uint32_t>(live) || !std::in_range<uint32_t>(deleted)) return false;
    std::string block;
    for (keyspace::ListpackElement element; !elements.empty(); block.append(element.packed)) {
      if (!keyspace::TakeListpackElement(&elements, &element)) return false;
    }
    return stream_.LoadLeaf(ToStreamId(first), static_cast<uint32_t>(live),
                            static_cast<uint32_t>(deleted), block);
  }

  bool OnMetadata(const StreamMetadata& metadata) override {
    stream_.last_id = ToStreamId(metadata.last_id);
    stream_.max_deleted_id = ToStreamId(metadata.max_deleted_id);
    stream_.entries_added = metadata.entries_added;
    return metadata.length == stream_.size() && stream_.last_id >= stream_.last_entry();
  }

  bool OnGroup(std::string_view name, EntryId last_id,
               std::optional<uint64_t> entries_read) override {
    group_ = keyspace::StreamGroup(name);
    group_.last_id = ToStreamId(last_id);
    group_.entries_read = entries_read ? static_cast<int64_t>(*entries_read)
                                       : stream_.EntriesAddedUpTo(group_.last_id);
    pending_.clear();
    return true;
  }

  bool OnPending(EntryId id, int64_t delivered_ms, uint64_t deliveries) override {
    if (!pending_.empty() && ToStreamId(id) <= pending_.back().id) return false;
    pending_.push_back({ToStreamId(id), delivered_ms, deliveries});
    return true;
  }

  bool OnConsumer(std::string_view name, int64_t seen_ms, int64_t active_ms) override {
    if (group_.FindConsumer(name) != nullptr) return false;
    consumer_ = &group_.SeeConsumer(name, seen_ms);
    consumer_->active_ms = active_ms;
    return true;
  }

  bool OnOwned(EntryId id) override {
    const Delivery* const delivery = FindUnassigned(ToStreamId(id));
    if (delivery == nullptr) return false;
    group_.Assign(delivery->id, *consumer_, delivery->delivered_ms).deliveries =
        delivery->deliveries;
    return true;
  }

  bool OnReleased(EntryId id) override {
    const Delivery* const delivery = FindUnassigned(ToStreamId(id));
    if (delivery != nullptr) group_.Release(delivery->id).deliveries = delivery->deliveries;
    return delivery != nullptr;
  }

  bool OnGroupEnd() override {
    return group_.pending().size() == pending_.size() && stream_.AddGroup(std::move(group_));
  }

  bool OnProducerLimits(uint64_t duration_s, uint64_t records) override {
    producers_.limits = {duration_s, records};
    return producers_.limits.Valid();
  }

  bool OnProducerRecord(std::string_view producer, std::string_view message, EntryId id) override {
    if (producer.size() > keyspace::StreamProducers::kNameBytesMax) return false;
    producers_.Add(producer, message, ToStreamId(id));
    return true;
  }

  // Redis writes the state of XADD IDMP for every stream, so keep it only if it is in use.
  bool OnProducerCounters(uint64_t added, uint64_t duplicates) override {
    producers_.added = added;
    producers_.duplicates = duplicates;
    if (producers_.in_use()) stream_.ChangeProducers() = std::move(producers_);
    return true;
  }

 private:
  // An entry in the consumer group's pending list. The consumer that owns it is listed later in the
  // payload.
  struct Delivery {
    keyspace::StreamId id;
    int64_t delivered_ms = 0;
    uint64_t deliveries = 0;
  };

  // Returns the Delivery for `id`. Returns null if the entry is not pending, or if OnOwned or
  // OnReleased has already added it to the group.
  const Delivery* FindUnassigned(keyspace::StreamId id) const {
    const auto found = std::ranges::lower_bound(pending_, id, {}, &Delivery::id);
    const bool listed = found != pending_.end() && found->id == id;
    return listed && group_.pending().Find(id) == nullptr ? &*found : nullptr;
  }

  keyspace::Stream& stream_;
  int64_t& bytes_left_;
  keyspace::StreamGroup group_;
  std::vector<Delivery> pending_;  // sorted by id
  keyspace::StreamConsumer* consumer_ = nullptr;
  keyspace::StreamProducers producers_;
};

constexpr uint64_t kElementOverheadBytes = 96;

// Computes an upper bound on a value's memory by adding up its parts.
class SizeEstimator final : public ValueVisitor {
 public:
  explicit SizeEstimator(ValueKind kind) : kind_(kind) {}

  bool ConsumeString(Input& in, std::string* /*out*/) override {
    if (!in.SkipString(&string_bytes_)) return false;
    bytes_ += string_bytes_ + kElementOverheadBytes;
    return true;
  }

  bool OnFieldExpiry(int64_t /*at_ms*/) override {
    bytes_ += kElementOverheadBytes;
    return true;
  }

  // Charges for the largest number of elements that the block could hold, at two bytes each. Lists
  // need no such charge, because they stay packed in memory.
  bool OnBlock(Packing /*packing*/, std::string_view /*block*/) override {
    if (kind_ != ValueKind::kList) bytes_ += string_bytes_ / 2 * kElementOverheadBytes;
    return true;
  }

  bool OnDocument(uint64_t /*id*/, std::string&& /*bytes*/) override {
    return Add(json::PackedBytesMax(string_bytes_) - string_bytes_);
  }

  // The names of the following parts of a stream have been counted by ConsumeString.
  bool OnGroup(std::string_view /*name*/, EntryId /*last_id*/,
               std::optional<uint64_t> /*entries_read*/) override {
    return Add(kNamedPartBytes);
  }
  bool OnConsumer(std::string_view /*name*/, int64_t /*seen_ms*/, int64_t /*active_ms*/) override {
    return Add(kNamedPartBytes / 2);
  }
  bool OnPending(EntryId /*id*/, int64_t /*delivered_ms*/, uint64_t /*deliveries*/) override {
    return Add(kPendingBytes);
  }
  bool OnProducerRecord(std::string_view /*producer*/, std::string_view /*message*/,
                        EntryId /*id*/) override {
    return Add(kNamedPartBytes / 2);  // Each record may have a producer of its own.
  }
  bool OnMetadata(const StreamMetadata& /*metadata*/) override { return Add(kNamedPartBytes); }

  uint64_t bytes() const { return bytes_; }

 private:
  static constexpr uint64_t kNamedPartBytes = 1024;
  static constexpr uint64_t kPendingBytes = 256;

  bool Add(uint64_t bytes) {
    bytes_ += bytes;
    return true;
  }

  const ValueKind kind_;
  uint64_t string_bytes_ = 0;
  uint64_t bytes_ = kElementOverheadBytes;
};

}  // namespace

bool DecodeValue(std::string_view body, DecodedValue* value, int64_t* bytes_left) {
  int64_t unlimited = INT64_MAX;
  if (bytes_left == nullptr) bytes_left = &unlimited;
  Input in(body);
  const Layout* const layout = ReadLayout(in);
  if (layout == nullptr) return false;
  const auto parse = [&](keyspace::Type type, ValueVisitor& visitor) {
    value->type = type;
    return ParseValue(*layout, in, visitor);
  };
  const auto first = [](const auto& pair) -> std::string_view { return pair.first; };
  ElementDecoder elements(*layout, value, bytes_left);
  switch (layout->kind) {
    case ValueKind::kString:
      return parse(keyspace::Type::kString, elements);
    case ValueKind::kList:
      return parse(keyspace::Type::kList, elements) && !value->elements.empty();
    case ValueKind::kSet:
      return parse(keyspace::Type::kSet, elements) &&
             HasUniqueNames(value->elements, std::identity());
    case ValueKind::kZset:
      return parse(keyspace::Type::kZset, elements) && HasUniqueNames(value->scores, first);
    case ValueKind::kHash:
      return parse(keyspace::Type::kHash, elements) && HasUniqueNames(value->fields, first);
    case ValueKind::kStream: {
      StreamDecoder stream(&value->stream, bytes_left);
      return parse(keyspace::Type::kStream, stream) && in.rest().empty();
    }
    case ValueKind::kModule:
      return parse(keyspace::Type::kJson, elements);
    case ValueKind::kArray:
      break;
  }
  return false;
}

uint64_t RestoredBytesMax(std::string_view payload) {
  Input in(payload);
  const Layout* const layout = ReadLayout(in);
  if (layout == nullptr) return kElementOverheadBytes;
  SizeEstimator estimator(layout->kind);
  ParseValue(*layout, in, estimator);  // A damaged value is measured up to the error.
  return estimator.bytes();
}

}  // namespace kiwi::rdb
