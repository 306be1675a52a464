#include "keyspace/event_rules.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/fields.h"
#include "keyspace/types/stream_value.h"

namespace kiwi::keyspace {

std::string EventRule::ItemName(uint32_t db, std::string_view stream) {
  return std::string(kEventRuleItems) + std::to_string(db) + ":" + std::string(stream);
}

bool EventRule::StaysInSlot() const {
  const size_t open = prefix.find('{');
  const size_t close = prefix.find('}', open);
  return close != std::string::npos && close > open + 1 && KeySlot(prefix) == KeySlot(stream);
}

const Stream* EventRule::FindStream(Keyspace& keyspace, const AccessContext& access) const {
  if (std::cmp_greater_equal(db, keyspace.databases())) return nullptr;
  const Object* const object = Db(keyspace, static_cast<int>(db), access).FindNoTouch(stream);
  return object != nullptr && object->type() == Type::kStream ? &StreamOf(*object) : nullptr;
}

uint64_t EventRule::RetainedLength(const Stream& entries, uint64_t added) const {
  const uint64_t length = entries.size() + added;
  if (length <= length_max || entries.groups().empty()) return length_max;
  StreamRange acknowledged;
  acknowledged.limit = length - length_max;
  entries.groups().ForEach([&](const Cow<StreamGroup>& group) {
    acknowledged.to = std::min(acknowledged.to, group->last_id);
    if (const PendingEntry* const pending = group->pending().AtOrAfter(entries.first_entry())) {
      StreamId before = pending->id;
      before.Decrement();
      acknowledged.to = std::min(acknowledged.to, before);
    }
  });
  return length - entries.Count(acknowledged);
}

std::string EventLoss::ItemName(uint32_t db, std::string_view stream) {
  return std::string(kEventLossItems) + std::to_string(db) + ":" + std::string(stream);
}

EventLoss EventLoss::Read(const Metadata& metadata, uint32_t db, std::string_view stream) {
  const Metadata::Text text = metadata.Find(ItemName(db, stream));
  return text == nullptr ? EventLoss() : Decode<EventLoss>(*text).value_or(EventLoss());
}

void EventLoss::Add(Metadata& metadata, const EventRule& rule, uint64_t count, Reason reason) {
  if (count == 0) return;
  const EventLoss sum = {Read(metadata, rule.db, rule.stream).count + count, reason};
  metadata.Set(ItemName(rule.db, rule.stream), Encode(sum));
}

uint64_t EstimateUnacknowledged(const Stream& stream) {
  uint64_t most = 0;
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    const auto& pending = group->pending();
    uint64_t count = pending.AtOrAfter(stream.first_entry()) != nullptr ? pending.size() : 0;
    if (group->last_id < stream.last_entry())
      count += static_cast<uint64_t>(stream.Lag(*group).value_or(INT64_MAX));
    most = std::max(most, count);
  });
  return std::min(most, stream.size());
}

uint64_t CountUnacknowledged(const Stream& stream, StreamId last) {
  uint64_t most = 0;
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    StreamRange unread = {.from = group->last_id, .to = last};
    uint64_t count = unread.from < last && unread.from.Increment() ? stream.Count(unread) : 0;
    group->pending().VisitFrom(stream.first_entry(), [&](const PendingEntry& entry) {
      if (entry.id > std::min(last, group->last_id)) return false;
      ++count;
      return true;
    });
    most = std::max(most, count);
  });
  return most;
}

std::vector<EventRule> ReadEventRules(const Metadata& metadata) {
  std::vector<EventRule> rules;
  metadata.ForEach(kEventRuleItems, [&rules](std::string_view, const Metadata::Text& text) {
    if (std::optional<EventRule> rule = Decode<EventRule>(*text)) rules.push_back(*std::move(rule));
  });
  return rules;
}

EventRules::EventRules(Metadata* metadata) : metadata_(*metadata) { metadata->AddListener(this); }

const EventRule* EventRules::Find(int db, std::string_view stream) const {
  for (const EventRule& rule : *list_) {
    if (std::cmp_equal(rule.db, db) && rule.stream == stream) return &rule;
  }
  return nullptr;
}

void EventRules::OnMetadataChanged(std::string_view name, const std::string* /*text*/) {
  if (name.starts_with(kEventRuleItems)) OnMetadataReplaced();
}

void EventRules::OnMetadataReplaced() {
  list_ = std::make_shared<const std::vector<EventRule>>(ReadEventRules(metadata_));
  StripeSet stripes;
  for (const EventRule& rule : *list_) stripes.AddKey(rule.stream);
  stripes_.store(stripes, std::memory_order_release);
}

}  // namespace kiwi::keyspace
