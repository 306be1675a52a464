// The rules of durable events (docs/guides/events.md). Each is a record, so all nodes agree on them
// at each log index. request/event_appender.h carries them out.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/records.h"

namespace kiwi::keyspace {

inline constexpr std::string_view kEventRuleRecords = "events:";

struct EventRule {
  static constexpr size_t kTextBytesMax = 4096;  // An entry cuts its key and value here.

  static std::string RecordName(uint32_t db, std::string_view stream);
  // Returns true if every key with the prefix is in the slot of the stream, as shards require.
  bool StaysInSlot() const;
  // Returns the memory that the stream takes at most.
  uint64_t WorstCaseBytes() const;

  bool Valid() const { return length_max > 0 && length_max <= INT32_MAX; }
  static auto Fields(auto& r) {
    return std::tie(r.db, r.stream, r.prefix, r.events, r.length_max, r.values);
  }

  uint32_t db = 0;
  std::string stream;
  std::string prefix;
  std::vector<std::string> events;  // Empty: those of the class A of notify-keyspace-events.
  uint64_t length_max = 0;
  bool values = false;  // An entry for an expired string has its value.
};

// Returns the rules in the order of their records' names.
std::vector<EventRule> ReadEventRules(const Records& records);

// Mirrors the records.
class EventRules final : public RecordListener {
 public:
  using List = std::shared_ptr<const std::vector<EventRule>>;

  // `records` must outlive this object.
  explicit EventRules(Records* records);

  // Returns the stripes of the rules' streams, which any write may change. Thread-safe.
  StripeSet stripes() const { return stripes_.load(std::memory_order_acquire); }
  // These require a stripe lock.
  const List& list() const { return list_; }
  bool IsStream(int db, std::string_view key) const;

 private:
  void OnRecordChanged(std::string_view name, const std::string* text) override;
  void OnRecordsReplaced() override;

  const Records& records_;
  List list_ = std::make_shared<const std::vector<EventRule>>();
  std::atomic<StripeSet> stripes_{StripeSet()};
};

}  // namespace kiwi::keyspace
