// The rules of durable events (docs/guides/events.md). Each is a metadata item, so all nodes agree
// on them at each log index. engine/event_appender.h carries them out.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "keyspace/types/stream_id.h"

namespace kiwi::keyspace {

class Stream;

inline constexpr std::string_view kEventRuleItems = "events:";
inline constexpr std::string_view kEventLossItems = "events-lost:";

struct EventRule {
  static constexpr size_t kTextBytesMax = 4096;  // An entry cuts its key and value here.

  static std::string ItemName(uint32_t db, std::string_view stream);
  // Returns true if every key with the prefix is in the slot of the stream, as shards require.
  bool StaysInSlot() const;
  // Returns null if the stream is missing, or of another type. Requires its stripe lock.
  const Stream* FindStream(Keyspace& keyspace, const AccessContext& access) const;
  // Returns the length to which `entries` may be trimmed after `added` more. That is length_max,
  // unless a consumer group has yet to acknowledge an older entry.
  uint64_t RetainedLength(const Stream& entries, uint64_t added = 0) const;

  bool Valid() const { return length_max > 0 && length_max <= INT32_MAX; }
  static auto Fields(auto& r) {
    return std::tie(r.db, r.stream, r.prefix, r.events, r.length_max, r.values, r.author);
  }

  uint32_t db = 0;
  std::string stream;
  std::string prefix;
  std::vector<std::string> events;  // Empty: those of the class A of notify-keyspace-events.
  uint64_t length_max = 0;
  bool values = false;  // An entry for an expired string has its value.
  // The ACL user who has added the rule. Absent if that happened below kLevelOfVersion14.
  std::optional<std::string> author = {};
};

// The events that a rule has lost on this shard since the last EVENTS RESET. It is a metadata item,
// so that it outlasts restarts and failovers.
struct EventLoss {
  enum class Reason : uint8_t { kMemory, kLargeWrite, kDeleted, kAppendFailed, kStopped };

  static std::string ItemName(uint32_t db, std::string_view stream);
  static EventLoss Read(const Metadata& metadata, uint32_t db, std::string_view stream);
  // Only the applier may call this. Does nothing if `count` is 0.
  static void Add(Metadata& metadata, const EventRule& rule, uint64_t count, Reason reason);

  static auto Fields(auto& l) { return std::tie(l.count, l.reason); }

  uint64_t count = 0;
  Reason reason = Reason::kMemory;  // Why the latest events were lost.
};

// These return the highest number of entries that one consumer group has not acknowledged. The
// estimate visits only the groups. The count is of the entries up to `last`, and visits them.
uint64_t EstimateUnacknowledged(const Stream& stream);
uint64_t CountUnacknowledged(const Stream& stream, StreamId last);

// Returns the rules in the order of their metadata items' names.
std::vector<EventRule> ReadEventRules(const Metadata& metadata);

// Mirrors the items.
class EventRules final : public MetadataListener {
 public:
  using List = std::shared_ptr<const std::vector<EventRule>>;

  // `metadata` must outlive this object.
  explicit EventRules(Metadata* metadata);

  // Returns the stripes of the rules' streams, which any write may change. Thread-safe.
  StripeSet stripes() const { return stripes_.load(std::memory_order_acquire); }
  // These require a stripe lock.
  const List& list() const { return list_; }
  const EventRule* Find(int db, std::string_view stream) const;  // Null if there is none.
  bool IsStream(int db, std::string_view key) const { return Find(db, key) != nullptr; }

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;

  const Metadata& metadata_;
  List list_ = std::make_shared<const std::vector<EventRule>>();
  std::atomic<StripeSet> stripes_{StripeSet()};
};

}  // namespace kiwi::keyspace
