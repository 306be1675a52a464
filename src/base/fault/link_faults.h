// Injects faults into the links between nodes: delays, losses, duplicates, reordering and
// partitions. FAULT.* commands add rules, and the transport consults them for every message. While
// there are no rules, that check costs one atomic load.
//
// A rule applies to one direction of a link, and may be installed on the sender, on the receiver,
// or on both. If it is installed on both, each side applies the probability independently.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/random.h"

namespace kiwi::fault {

enum class LinkFaultKind : uint8_t {
  kDelay,      // each message waits delay_ms; order is kept
  kDrop,       // Raft messages only; service streams must not have gaps
  kPartition,  // Raft messages vanish, service streams break, and the link falls silent
  kDuplicate,  // Raft messages only
  kReorder,    // Raft messages only; each waits up to delay_ms, so later ones overtake it
};
std::string_view LinkFaultKindName(LinkFaultKind kind);  // "delay", "drop" …
bool ParseLinkFaultKind(std::string_view name, LinkFaultKind* kind);

struct LinkFaultRule {
  uint64_t from = 0;  // 0: any node
  uint64_t to = 0;    // 0: any node
  LinkFaultKind kind = LinkFaultKind::kDrop;
  double probability = 1.0;  // per message; ignored for kPartition
  int64_t delay_ms = 10;     // kDelay, kReorder
};

struct LinkFaultEntry {
  uint64_t id = 0;
  LinkFaultRule rule;
  uint64_t hits = 0;  // messages affected
};

struct LinkFaultEvent {
  int64_t wall_ms = 0;
  std::string what;  // "inject partition id=3", "drop Append", "clear id=3"
  uint64_t from = 0;
  uint64_t to = 0;
};

struct LinkVerdict {
  bool drop = false;  // the message is lost, or a partition blocks this direction
  bool duplicate = false;
  bool reorder = false;  // later messages may overtake this one during delay_ms
  int64_t delay_ms = 0;
};

// Thread-safe.
class LinkFaults {
 public:
  explicit LinkFaults(uint64_t seed = 1, Clock* clock = &SystemClock());

  uint64_t Inject(const LinkFaultRule& rule);  // Returns the rule's id, which is never reused.
  std::vector<LinkFaultEntry> List() const;    // ascending by id
  bool Clear(uint64_t id);                     // Returns false if there is no such rule.
  // Returns the last kEventsKept FAULT commands and the last kEventsKept affected messages, oldest
  // first. The two have separate limits, so that a flood of messages cannot push out the commands.
  std::vector<LinkFaultEvent> Events() const;
  // TakeId and Record let other kinds of faults (such as crashes and pauses) share the rule ids and
  // the event log.
  uint64_t TakeId();
  void Record(std::string what, uint64_t from, uint64_t to);

  // Applies the rules to a Raft message, and returns whether to drop, duplicate or delay it. `what`
  // describes the message in the event log.
  LinkVerdict Evaluate(uint64_t from, uint64_t to, std::string_view what);
  // Returns true if a partition rule cuts this direction. Traffic other than Raft messages (service
  // requests and pings) is affected only by partitions and delays.
  bool Partitioned(uint64_t from, uint64_t to) const;
  // Returns true if either direction is partitioned. A new connection needs both directions to
  // work.
  bool Separated(uint64_t a, uint64_t b) const { return Partitioned(a, b) || Partitioned(b, a); }
  int64_t ServiceDelayMs(uint64_t from, uint64_t to);

  bool active() const { return rules_active_.load(std::memory_order_relaxed) != 0; }
  // Increases with every Inject and Clear, so that the transport knows when to recheck its streams.
  uint64_t version() const { return version_.load(std::memory_order_acquire); }

  static constexpr size_t kEventsKept = 4096;
  static constexpr size_t kRulesMax = 1024;  // At this limit, Inject fails and returns 0.

 private:
  bool Hits(const LinkFaultRule& rule, uint64_t from, uint64_t to) KIWI_REQUIRES(mu_);
  struct Recorded {
    uint64_t number = 0;
    LinkFaultEvent event;
  };
  using Row = std::deque<Recorded>;
  void RecordLocked(Row& row, std::string what, uint64_t from, uint64_t to) KIWI_REQUIRES(mu_);

  Clock* const clock_;
  std::atomic<size_t> rules_active_{0};
  std::atomic<uint64_t> version_{0};
  mutable Mutex mu_;
  Random random_ KIWI_GUARDED_BY(mu_);
  uint64_t next_id_ KIWI_GUARDED_BY(mu_) = 1;
  std::vector<LinkFaultEntry> rules_ KIWI_GUARDED_BY(mu_);
  uint64_t next_event_ KIWI_GUARDED_BY(mu_) = 1;
  Row commands_ KIWI_GUARDED_BY(mu_);
  Row affected_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::fault
