// Parses the layout of each value type. A visitor decides whether the value is skipped, measured or
// decoded.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"

namespace kiwi::rdb {

enum class ValueKind : uint8_t { kString, kList, kSet, kZset, kHash, kStream, kModule, kArray };

// How the elements of a collection are packed into one RDB string. With kNone, the string is a
// single element.
enum class Packing : uint8_t { kNone, kListpack, kZiplist, kZipmap, kIntset, kUnknown };

struct Layout {
  TypeCode code;
  ValueKind kind;
  Packing packing = Packing::kNone;
  bool counted = false;  // A count precedes the items. Otherwise there is one item.
};

// Returns the static layout of a type, or null if the code is unknown.
const Layout* FindLayout(TypeCode code);

struct EntryId {
  uint64_t ms = 0;
  uint64_t seq = 0;
};

// Reads a stream ID of kRawIdBytes bytes.
bool ReadRawId(Input& in, EntryId* id);

struct StreamMetadata {
  uint64_t length = 0;
  EntryId last_id;
  EntryId max_deleted_id;
  uint64_t entries_added = 0;
};

// A ValueVisitor receives the parts of a value in stored order. A callback stops the parser by
// returning false. String views are valid only during the callback, and all times are Unix times.
// The default implementations skip the value.
class ValueVisitor {
 public:
  virtual ~ValueVisitor() = default;

  // Consumes one string from `in`. Whatever this method stores in *out is passed to the On*
  // callbacks. The default implementation skips the string and stores nothing.
  virtual bool ConsumeString(Input& in, std::string* /*out*/) { return in.SkipString(); }

  // Receives a string value, an element of a list, or a member of a set.
  virtual bool OnElement(std::string&& /*text*/) { return true; }
  virtual bool OnField(std::string&& /*field*/, std::string&& /*value*/) { return true; }
  // Receives the non-negative expiry time of the preceding field.
  virtual bool OnFieldExpiry(int64_t /*at_ms*/) { return true; }
  // A malformed score arrives as NaN.
  virtual bool OnScore(std::string&& /*member*/, double /*score*/) { return true; }
  virtual bool OnBlock(Packing /*packing*/, std::string_view /*block*/) { return true; }

  // A stream consists of leaves, metadata and groups. A group lists its pending entries and then
  // its consumers, each followed by the IDs of the pending entries that it owns.
  virtual bool OnLeaf(std::string_view /*raw_id*/, std::string_view /*listpack*/) { return true; }
  virtual bool OnMetadata(const StreamMetadata& /*metadata*/) { return true; }
  virtual bool OnGroup(std::string_view /*name*/, EntryId /*last_id*/,
                       std::optional<uint64_t> /*entries_read*/) {
    return true;
  }
  virtual bool OnPending(EntryId /*id*/, int64_t /*delivered_ms*/, uint64_t /*deliveries*/) {
    return true;
  }
  virtual bool OnConsumer(std::string_view /*name*/, int64_t /*seen_ms*/, int64_t /*active_ms*/) {
    return true;
  }
  virtual bool OnOwned(EntryId /*id*/) { return true; }
  // Called after a group's consumers, once for each pending entry that XNACK has released.
  virtual bool OnReleased(EntryId /*id*/) { return true; }
  virtual bool OnGroupEnd() { return true; }
  // The state of XADD IDMP follows the groups: limits, the records of each producer, and counters.
  virtual bool OnProducerLimits(uint64_t /*duration_s*/, uint64_t /*records*/) { return true; }
  virtual bool OnProducerRecord(std::string_view /*producer*/, std::string_view /*message*/,
                                EntryId /*id*/) {
    return true;
  }
  virtual bool OnProducerCounters(uint64_t /*added*/, uint64_t /*duplicates*/) { return true; }

  // Receives a JSON document. `id` is kJsonTextId or kJsonCborId.
  virtual bool OnDocument(uint64_t /*id*/, std::string&& /*bytes*/) { return true; }
  // Receives the name and version of any other module, whose data the parser has skipped, and the
  // result of SkipModuleParts.
  virtual bool OnModule(const std::string& /*name*/, uint64_t /*version*/, uint64_t /*parts*/) {
    return true;
  }
};

// Skips the numbers and strings that a module has stored, up to their end mark. Returns how many of
// them were not the integer 0, or nullopt if `in` fails.
std::optional<uint64_t> SkipModuleParts(Input& in, const std::string& module);

// Consumes one value without its type code. Returns false if `in` fails or the visitor stops. The
// parser checks only as much as it needs to find the end of the value.
bool ParseValue(const Layout& layout, Input& in, ValueVisitor& visitor);

}  // namespace kiwi::rdb
