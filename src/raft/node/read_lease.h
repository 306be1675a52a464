// A follower's read lease, which lets it serve linearizable reads without contacting the leader.
//
// While the lease is valid, the follower's log contains every committed entry (core/read_lease.cc).
// But an entry may be committed, and visible on other nodes, before this node has applied it. A
// read of that entry's keys would then return stale data.
//
// To prevent this, the class stores a mark for each hash slot and each stripe: the index of the
// last entry that may change its keys. The follower updates the marks before it acknowledges an
// entry. A read may use the lease only if no mark of its keys is above the applied index.
//
// A leader updates the marks before it sends or stores an entry, so the same check is valid for
// reads under the leader's lease.
//
// Times are nanoseconds of this node's monotonic clock.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <optional>
#include <span>
#include <vector>

#include "base/hash.h"
#include "raft/core/core.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Hash slots (KeySlot), in any order and possibly repeated.
using HashSlots = std::span<const uint16_t>;

class ReadLease {
 public:
  static constexpr int kStripeSlots = kSlotCount / 64;  // A stripe is a range of this many slots.

  // --- For any thread ---
  // A read is linearizable if, after its arrival and in this order, end_ns() is read, Unmarked
  // returns true, and the clock shows less than that end. It must treat the keys that have expired
  // by newest_ms() as due (keyspace/due_keys.h).
  int64_t end_ns() const { return end_ns_.load(std::memory_order_acquire); }  // 0 without a lease
  // `slots` is empty for a read that may depend on more than its keys.
  bool Unmarked(HashSlots slots, LogIndex applied) const;
  // Returns the timestamp of the newest entry. Applying it may expire the keys of any stripe.
  int64_t newest_ms() const;

  // --- Under the core's lock ---
  // Call for each entry that enters the log, before the messages of its Ready are sent. Each key
  // that the entry may change must be in `stripes` or in `slots`.
  void Mark(LogIndex index, Stripes stripes, const EntryTime& time, HashSlots slots = {});
  // Call for a snapshot, and for the end of the log with which the node starts.
  void MarkAll(LogIndex index);
  // Notes a call of Core::ReadIndex that wants a lease. `now_ns` must be read before it.
  void OnAsked(uint64_t token, int64_t now_ns) { grants_.push_back({token, now_ns}); }
  void OnAnswers(const Ready& ready, int64_t now_ns);
  // Lets grants take effect, or drops the lease. Call after each change of the core, before its
  // messages are sent, and when the applied index has risen.
  void Update(const Core& core, LogIndex applied);

 private:
  struct Grant {
    uint64_t token = 0;
    int64_t asked_ns = 0;
    int64_t end_ns = 0;  // 0 until the answer
    LogIndex index = 0;  // The grant takes effect once this is applied.
  };

  std::atomic<int64_t> end_ns_{0};
  std::atomic<int64_t> newest_ms_{0};
  // Each mark is the index of the last entry that concerns: anything, everything, this whole
  // stripe, this slot.
  std::atomic<LogIndex> any_{0};
  std::atomic<LogIndex> every_{0};
  std::array<std::atomic<LogIndex>, 64> stripe_marks_{};
  std::vector<std::atomic<LogIndex>> slot_marks_ = std::vector<std::atomic<LogIndex>>(kSlotCount);

  std::vector<Grant> grants_;
  Term term_ = 0;
  std::optional<int64_t> unix_offset_ms_;  // of the newest entry with a timestamp, if known
};

}  // namespace kiwi::raft
