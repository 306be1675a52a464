#include "keyspace/rdb/format/value_parser.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/numbers.h"

namespace kiwi::rdb {
namespace {

constexpr bool kCounted = true;
constexpr Layout kLayouts[] = {
    {TypeCode::kString, ValueKind::kString, Packing::kNone},
    {TypeCode::kList, ValueKind::kList, Packing::kNone, kCounted},
    {TypeCode::kListZiplist, ValueKind::kList, Packing::kZiplist},
    {TypeCode::kListZiplists, ValueKind::kList, Packing::kZiplist, kCounted},
    {TypeCode::kListListpacks, ValueKind::kList, Packing::kListpack, kCounted},
    {TypeCode::kSet, ValueKind::kSet, Packing::kNone, kCounted},
    {TypeCode::kSetInts, ValueKind::kSet, Packing::kIntset},
    {TypeCode::kSetListpack, ValueKind::kSet, Packing::kListpack},
    {TypeCode::kZset, ValueKind::kZset, Packing::kNone, kCounted},
    {TypeCode::kZsetText, ValueKind::kZset, Packing::kNone, kCounted},
    {TypeCode::kZsetZiplist, ValueKind::kZset, Packing::kZiplist},
    {TypeCode::kZsetListpack, ValueKind::kZset, Packing::kListpack},
    {TypeCode::kHash, ValueKind::kHash, Packing::kNone, kCounted},
    {TypeCode::kHashZipmap, ValueKind::kHash, Packing::kZipmap},
    {TypeCode::kHashZiplist, ValueKind::kHash, Packing::kZiplist},
    {TypeCode::kHashListpack, ValueKind::kHash, Packing::kListpack},
    {TypeCode::kHashValkeyExpiry, ValueKind::kHash, Packing::kNone, kCounted},
    {TypeCode::kHashExpiry, ValueKind::kHash, Packing::kNone, kCounted},
    {TypeCode::kHashListpackExpiry, ValueKind::kHash, Packing::kListpack},
    {TypeCode::kStream, ValueKind::kStream, Packing::kListpack, kCounted},
    {TypeCode::kStream2, ValueKind::kStream, Packing::kListpack, kCounted},
    {TypeCode::kStream3, ValueKind::kStream, Packing::kListpack, kCounted},
    {TypeCode::kStream4, ValueKind::kStream, Packing::kListpack, kCounted},
    {TypeCode::kStream5, ValueKind::kStream, Packing::kListpack, kCounted},
    {TypeCode::kArray, ValueKind::kArray, Packing::kNone},
    {TypeCode::kModule2, ValueKind::kModule, Packing::kNone},
};

// The upper 54 bits of a module's id are the nine letters of its name.
std::string ModuleName(uint64_t id) {
  constexpr char kLetters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
  std::string name;
  for (int shift = 58; shift >= 10; shift -= 6) name += kLetters[id >> shift & 63];
  return name;
}

class ValueParser {
 public:
  ValueParser(const Layout& layout, Input& in, ValueVisitor& visitor)
      : layout_(layout), in_(in), visitor_(visitor) {}

  bool Parse() {
    if (layout_.kind == ValueKind::kModule) return Module();
    if (layout_.kind == ValueKind::kArray) return Array();
    if (layout_.kind == ValueKind::kStream) {
      return Repeat(&ValueParser::Leaf) && Metadata() && Repeat(&ValueParser::Group) &&
             (layout_.code < TypeCode::kStream4 || Idempotence());
    }
    if (layout_.code == TypeCode::kHashValkeyExpiry) return Repeat(&ValueParser::FieldThenTime);
    if (layout_.code == TypeCode::kHashExpiry) {
      return in_.ReadFixed(&first_expiry_ms_) && Repeat(&ValueParser::TimeThenField);
    }
    if (layout_.code == TypeCode::kHashListpackExpiry && !in_.ReadFixed(&first_expiry_ms_)) {
      return false;
    }
    return layout_.counted ? Repeat(&ValueParser::Item) : Item();
  }

 private:
  // Reads a count, and then calls `part` that many times. Each call consumes input, so even with a
  // corrupt count the loop stops at the end of the input.
  bool Repeat(bool (ValueParser::*part)()) {
    uint64_t count = 0;
    if (!in_.ReadLength(&count)) return false;
    for (; count > 0; --count) {
      if (!(this->*part)()) return false;
    }
    return true;
  }

  bool String(std::string* out) { return visitor_.ConsumeString(in_, out); }
  bool Id(EntryId* id) { return in_.ReadLength(&id->ms) && in_.ReadLength(&id->seq); }

  bool Item() {
    Packing packing = layout_.packing;
    if (layout_.code == TypeCode::kListListpacks) {
      uint64_t node = 0;
      if (!in_.ReadLength(&node)) return false;
      if (node != kListpackNode) packing = node == kPlainNode ? Packing::kNone : Packing::kUnknown;
    }
    std::string text;
    if (!String(&text)) return false;
    if (packing != Packing::kNone) return visitor_.OnBlock(packing, text);
    if (layout_.kind == ValueKind::kHash) {
      std::string value;
      return String(&value) && visitor_.OnField(std::move(text), std::move(value));
    }
    if (layout_.kind == ValueKind::kZset) {
      double score = 0;
      return Score(&score) && visitor_.OnScore(std::move(text), score);
    }
    return visitor_.OnElement(std::move(text));
  }

  bool FieldExpiry(int64_t at_ms) {
    return at_ms >= 0 ? visitor_.OnFieldExpiry(at_ms) : in_.Fail("a field has an invalid time");
  }

  // Valkey writes -1 for a field that does not expire.
  bool FieldThenTime() {
    int64_t at_ms = 0;
    return Item() && in_.ReadFixed(&at_ms) && (at_ms == -1 || FieldExpiry(at_ms));
  }

  // Redis writes 0 for a field that does not expire. Otherwise it writes the offset of the expiry
  // time from first_expiry_ms_, plus 1.
  bool TimeThenField() {
    uint64_t offset_ms = 0;
    return in_.ReadLength(&offset_ms) && Item() &&
           (offset_ms == 0 || FieldExpiry(static_cast<int64_t>(first_expiry_ms_ + offset_ms - 1)));
  }

  bool Score(double* score) {
    if (layout_.code != TypeCode::kZsetText) return in_.ReadFixed(score);
    // Before Redis 4.0, a score was stored as a length byte and text. Three reserved lengths stand
    // for NaN and the infinities.
    enum : uint8_t { kNan = 253, kInfinity = 254, kNegativeInfinity = 255 };
    using Limits = std::numeric_limits<double>;
    uint8_t size = 0;
    std::string text;
    if (!in_.ReadFixed(&size) || (size < kNan && !in_.ReadBytes(size, &text))) return false;
    if (size == kInfinity) {
      *score = Limits::infinity();
    } else if (size == kNegativeInfinity) {
      *score = -Limits::infinity();
    } else if (size == kNan || !ParseDouble(text, score)) {
      *score = Limits::quiet_NaN();
    }
    return true;
  }

  bool Leaf() {
    std::string raw_id;
    std::string listpack;
    return String(&raw_id) && String(&listpack) && visitor_.OnLeaf(raw_id, listpack);
  }

  bool Metadata() {
    StreamMetadata metadata;
    if (!in_.ReadLength(&metadata.length) || !Id(&metadata.last_id)) return false;
    metadata.entries_added = metadata.length;
    if (layout_.code >= TypeCode::kStream2) {
      EntryId first_id;  // Ignored, because the leaves give the first ID.
      if (!Id(&first_id) || !Id(&metadata.max_deleted_id)) return false;
      if (!in_.ReadLength(&metadata.entries_added)) return false;
    }
    return visitor_.OnMetadata(metadata);
  }

  bool Group() {
    std::string name;
    EntryId last_id;
    std::optional<uint64_t> entries_read;
    if (!String(&name) || !Id(&last_id)) return false;
    if (layout_.code >= TypeCode::kStream2 && !in_.ReadLength(&entries_read.emplace()))
      return false;
    return visitor_.OnGroup(name, last_id, entries_read) && Repeat(&ValueParser::Pending) &&
           Repeat(&ValueParser::Consumer) &&
           (layout_.code < TypeCode::kStream5 || Repeat(&ValueParser::Released)) &&
           visitor_.OnGroupEnd();
  }

  bool Pending() {
    EntryId id;
    int64_t delivered_ms = 0;
    uint64_t deliveries = 0;
    return ReadRawId(in_, &id) && in_.ReadFixed(&delivered_ms) && in_.ReadLength(&deliveries) &&
           visitor_.OnPending(id, delivered_ms, deliveries);
  }

  bool Consumer() {
    std::string name;
    int64_t seen_ms = 0;
    if (!String(&name) || !in_.ReadFixed(&seen_ms)) return false;
    int64_t active_ms = seen_ms;  // Older formats have only one time.
    if (layout_.code >= TypeCode::kStream3 && !in_.ReadFixed(&active_ms)) return false;
    return visitor_.OnConsumer(name, seen_ms, active_ms) && Repeat(&ValueParser::Owned);
  }

  bool Owned() {
    EntryId id;
    return ReadRawId(in_, &id) && visitor_.OnOwned(id);
  }

  bool Released() {
    EntryId id;
    return ReadRawId(in_, &id) && visitor_.OnReleased(id);
  }

  bool Idempotence() {
    uint64_t duration_s = 0;
    uint64_t records = 0;
    uint64_t added = 0;
    uint64_t duplicates = 0;
    return in_.ReadLength(&duration_s) && in_.ReadLength(&records) &&
           visitor_.OnProducerLimits(duration_s, records) && Repeat(&ValueParser::Producer) &&
           in_.ReadLength(&added) && in_.ReadLength(&duplicates) &&
           visitor_.OnProducerCounters(added, duplicates);
  }

  bool Producer() { return String(&producer_) && Repeat(&ValueParser::ProducerRecord); }

  bool ProducerRecord() {
    std::string message;
    EntryId id;
    return String(&message) && Id(&id) && visitor_.OnProducerRecord(producer_, message, id);
  }

  // Skips a value of Redis's array type, which Kiwi does not support. The layout is a count, an
  // optional cursor, and the elements.
  bool Array() {
    enum : uint8_t { kInteger = 1, kDouble = 2 };
    uint64_t count = 0;
    uint64_t n = 0;
    if (!in_.ReadLength(&count) || !in_.ReadLength(&n)) return false;
    if (n != 0 && !in_.ReadLength(&n)) return false;
    for (uint64_t tag = 0; count > 0; --count) {
      if (!in_.ReadLength(&n) || !in_.ReadLength(&tag)) return false;
      const bool is_number = tag == kInteger || tag == kDouble;
      if (!(is_number ? in_.ReadFixed(&n) : in_.SkipString())) return false;
    }
    return true;
  }

  bool Module() {
    uint64_t id = 0;
    if (!in_.ReadLength(&id)) return false;
    if (id != kJsonTextId && id != kJsonCborId) {
      const std::optional<uint64_t> parts = SkipModuleParts(in_, ModuleName(id));
      return parts && visitor_.OnModule(ModuleName(id), id & kModuleVersionMask, *parts);
    }
    std::string bytes;
    return Part(ModulePart::kText) && String(&bytes) && Part(ModulePart::kEnd) &&
           visitor_.OnDocument(id, std::move(bytes));
  }

  bool Part(ModulePart expected) {
    uint64_t part = 0;
    return in_.ReadLength(&part) &&
           (part == static_cast<uint64_t>(expected) || in_.Fail("a JSON document is malformed"));
  }

  const Layout& layout_;
  Input& in_;
  ValueVisitor& visitor_;
  uint64_t first_expiry_ms_ = 0;
  std::string producer_;
};

}  // namespace

const Layout* FindLayout(TypeCode code) {
  for (const Layout& layout : kLayouts) {
    if (layout.code == code) return &layout;
  }
  return nullptr;
}

bool ReadRawId(Input& in, EntryId* id) {
  return in.ReadBigEndian(&id->ms) && in.ReadBigEndian(&id->seq);
}

std::optional<uint64_t> SkipModuleParts(Input& in, const std::string& module) {
  using enum ModulePart;
  uint64_t part = 0;
  uint64_t count = 0;
  bool ok = true;
  while (ok && in.ReadLength(&part)) {
    uint64_t number = 1;
    switch (ModulePart(std::min<uint64_t>(part, UINT8_MAX))) {
      case kEnd:
        return count;
      case kSigned:
      case kUnsigned:
        ok = in.ReadLength(&number);
        break;
      case kFloat:
        ok = in.ReadBytes(sizeof(float), nullptr);
        break;
      case kDouble:
        ok = in.ReadBytes(sizeof(double), nullptr);
        break;
      case kText:
        ok = in.SkipString();
        break;
      default:
        ok = in.Fail("unknown part " + std::to_string(part) + " of data of the module " + module);
    }
    if (number != 0) ++count;
  }
  return std::nullopt;
}

bool ParseValue(const Layout& layout, Input& in, ValueVisitor& visitor) {
  return ValueParser(layout, in, visitor).Parse();
}

}  // namespace kiwi::rdb
