// Injects faults into the links between nodes: delays, losses, duplicates, reordering and
// partitions. FAULT.* commands add rules, and the transport consults them for every message. While
// there are no rules, that check costs one atomic load.
//
// A rule applies to one direction of a link, and may be installed on the sender, on the receiver,
// or on both. If it is installed on both, each side applies the probability independently.
#pragma once

#include <atomic>
#include <cstdint>
#include <string_view>
#include <vector>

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

struct LinkVerdict {
  bool drop = false;  // the message is lost, or a partition blocks this direction
  bool duplicate = false;
  bool reorder = false;  // later messages may overtake this one during delay_ms
  int64_t delay_ms = 0;
  // The counter of cleared delay and reorder rules, and its value at the verdict. Null without a
  // delay.
  const std::atomic<uint64_t>* cleared = nullptr;
  uint64_t cleared_before = 0;

  // Returns true if the delay is over early, because a rule has been cleared. The LinkFaults must
  // still exist.
  bool lifted() const { return cleared != nullptr && *cleared != cleared_before; }
};

// Thread-safe.
class LinkFaults {
 public:
  explicit LinkFaults(uint64_t seed = 1) : random_(seed) {}

  uint64_t Inject(const LinkFaultRule& rule);  // Returns the rule's id, which is never reused.
  uint64_t HitsOf(uint64_t id) const;  // Returns the messages that a rule has affected, or 0.
  // Returns false if there is no such rule. Clearing a delay releases the messages that are held.
  bool Clear(uint64_t id);

  // Applies the rules to a Raft message, and returns whether to drop, duplicate or delay it.
  LinkVerdict Evaluate(uint64_t from, uint64_t to);
  // Returns true if a partition rule cuts this direction. Traffic other than Raft messages (service
  // requests and pings) is affected only by partitions and delays.
  bool Partitioned(uint64_t from, uint64_t to) const;
  // Returns true if either direction is partitioned. A new connection needs both directions to
  // work.
  bool Separated(uint64_t a, uint64_t b) const { return Partitioned(a, b) || Partitioned(b, a); }
  // Applies the delay rules to traffic other than Raft messages.
  LinkVerdict EvaluateService(uint64_t from, uint64_t to);

  bool active() const { return rules_active_.load(std::memory_order_relaxed) != 0; }
  // Increases with every Inject and Clear, so that the transport knows when to recheck its streams.
  uint64_t version() const { return version_.load(std::memory_order_acquire); }

 private:
  bool Hits(const LinkFaultRule& rule, uint64_t from, uint64_t to) KIWI_REQUIRES(mu_);
  void Delay(int64_t delay_ms, LinkVerdict* verdict) const KIWI_REQUIRES(mu_);

  std::atomic<size_t> rules_active_{0};
  std::atomic<uint64_t> version_{0};
  std::atomic<uint64_t> delays_cleared_{0};
  mutable Mutex mu_;
  Random random_ KIWI_GUARDED_BY(mu_);
  uint64_t next_id_ KIWI_GUARDED_BY(mu_) = 1;
  std::vector<LinkFaultEntry> rules_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::fault
