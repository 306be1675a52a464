#include "keyspace/event_rules.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/fields.h"

namespace kiwi::keyspace {

std::string EventRule::RecordName(uint32_t db, std::string_view stream) {
  return std::string(kEventRuleRecords) + std::to_string(db) + ":" + std::string(stream);
}

bool EventRule::StaysInSlot() const {
  const size_t open = prefix.find('{');
  const size_t close = prefix.find('}', open);
  return close != std::string::npos && close > open + 1 && KeySlot(prefix) == KeySlot(stream);
}

uint64_t EventRule::WorstCaseBytes() const {
  constexpr uint64_t kOverheadBytes = 128;
  return length_max * (kOverheadBytes + (values ? 2 : 1) * kTextBytesMax);
}

std::vector<EventRule> ReadEventRules(const Records& records) {
  std::vector<EventRule> rules;
  records.ForEach(kEventRuleRecords, [&rules](std::string_view, const Records::Text& text) {
    if (std::optional<EventRule> rule = Decode<EventRule>(*text)) rules.push_back(*std::move(rule));
  });
  return rules;
}

EventRules::EventRules(Records* records) : records_(*records) { records->AddListener(this); }

bool EventRules::IsStream(int db, std::string_view key) const {
  return std::ranges::any_of(*list_, [&](const EventRule& rule) {
    return std::cmp_equal(rule.db, db) && rule.stream == key;
  });
}

void EventRules::OnRecordChanged(std::string_view name, const std::string* /*text*/) {
  if (name.starts_with(kEventRuleRecords)) OnRecordsReplaced();
}

void EventRules::OnRecordsReplaced() {
  list_ = std::make_shared<const std::vector<EventRule>>(ReadEventRules(records_));
  StripeSet stripes;
  for (const EventRule& rule : *list_) stripes.AddKey(rule.stream);
  stripes_.store(stripes, std::memory_order_release);
}

}  // namespace kiwi::keyspace
