// Appends the durable events of a log record to the streams of their rules, before the record's
// locks are released. Each node derives the same entries, so the log does not contain them.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/key_events.h"
#include "keyspace/change.h"
#include "keyspace/event_rules.h"
#include "keyspace/types/stream.h"

namespace kiwi::engine {

// Only the applier may use it, except for fault() and DescribeStopped().
class EventAppender final : private keyspace::EventListener {
 public:
  // `keyspace` must outlive the appender.
  explicit EventAppender(keyspace::Keyspace* keyspace)
      : keyspace_(*keyspace), rules_(keyspace->event_rules()) {}

  // Returns what a write to the stripes `own` must lock.
  keyspace::StripeSet Widen(keyspace::StripeSet own) const {
    if (!own.empty()) own.Merge(rules_.stripes());
    return own;
  }
  // Calls `write`, which applies one record, and then appends its events. The caller must hold
  // Widen(own) exclusively.
  void Around(keyspace::StripeSet own, const keyspace::AccessContext& access, const auto& write) {
    const bool collects = !rules_.stripes().empty() && Begin(own, access);
    write();
    if (collects) [[unlikely]]
      End();
  }

  // Describes the events that the rules have lost, or returns an empty string.
  std::string fault() const;
  // Describes the rules whose authors have lost their rights, or returns an empty string.
  std::string DescribeStopped() const;

 private:
  struct Event {
    // Returns about the memory that it takes, but the same number on every node.
    uint64_t bytes() const { return 128 + key.size() + (value ? value->size() : 0); }

    std::string_view name;  // A constant.
    std::string key;
    std::optional<std::string> value;
    bool truncated = false;
  };
  // A record's changes to the stream of one rule.
  struct Pending {
    std::deque<Event> events;
    uint64_t bytes = 0;    // The total size of `events`.
    uint64_t trimmed = 0;  // Earlier events, which were dropped.
    // The stream's counters from before the record, if that may delete the stream.
    uint64_t entries_added = 0;
    uint64_t unacknowledged = 0;
    keyspace::StreamId last_id;
  };
  // A result of commands::WhyRuleIsStopped, valid while the author's metadata item is `author`.
  struct Verdict {
    keyspace::Metadata::Text author;
    bool stopped = false;
  };

  bool Begin(keyspace::StripeSet own, const keyspace::AccessContext& access);
  void End();

  void OnKeyChanged(const keyspace::KeyChange& change) override;
  void OnKeyExpired(int db, const keyspace::Object& object, bool by_own_time) override;
  void OnFieldsExpired(int db, std::string_view key) override;
  void OnDatabaseChanged(int db) override { replaced_.push_back(db); }
  void OnCommandDone(const keyspace::Cause& cause) override;

  // `expired` is the value that the key has had, or null.
  void Raise(int db, std::string_view key, keyspace::KeyEvent event,
             const keyspace::Object* expired = nullptr);
  void Queue(size_t rule, Event event);
  void DropOldest(Pending& pending);
  // Drops the queued events that MAXLEN would trim from a stream without consumer groups.
  void DropUnwanted();
  void Remember(size_t rule, const keyspace::Object* stream);
  // Returns the last number in the rule's sequence, after restoring it if necessary.
  uint64_t ResumeSequence(const keyspace::EventRule& rule, const Pending& pending);
  bool IsStopped(size_t rule);
  void Append(const keyspace::EventRule& rule, const Pending& pending);
  // Returns how many events it has appended. `sequence` is the number of the previous one.
  size_t AddEntries(const keyspace::EventRule& rule, const std::deque<Event>& events,
                    uint64_t sequence, uint64_t length_max);
  void NoteEarlyLosses(const keyspace::EventRule& rule, const Pending& pending);
  bool keeps_unread() const;
  // Runs a write as a part of the record. Returns false if it has failed.
  bool Call(const keyspace::EventRule& rule, commands::Args args);
  keyspace::Db DbOf(const keyspace::EventRule& rule) const {
    return {keyspace_, static_cast<int>(rule.db), access_};
  }

  keyspace::Keyspace& keyspace_;
  const keyspace::EventRules& rules_;
  std::vector<std::optional<Verdict>> verdicts_;  // By rule of list_.

  // These describe the current record.
  keyspace::EventRules::List list_;
  keyspace::AccessContext access_;
  bool importing_ = false;
  uint64_t queued_bytes_ = 0;
  std::vector<Pending> pending_;               // By rule.
  std::vector<commands::ChangedKey> changed_;  // By the current command,
  std::vector<int> replaced_;                  // like these databases.
  std::string reply_;
};

}  // namespace kiwi::engine
