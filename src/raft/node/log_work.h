#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "raft/core/message.h"
#include "raft/core/ready.h"
#include "raft/core/types.h"
#include "raft/node/snapshot.h"

namespace kiwi::raft {

// Writes of this size are left to the log thread, because other owners may be net loops.
inline constexpr size_t kInlineWriteBytesMax = 4 << 20;

// One atomic write of the log, and the messages that must wait for it.
struct LogWork {
  std::vector<Entry> entries;
  HardState hard_state;
  bool has_hard_state = false;
  bool must_sync = false;  // Votes, terms, memberships and snapshots are synced in every mode.
  std::optional<Membership> membership;
  std::optional<SnapshotMeta> snapshot;
  std::shared_ptr<SnapshotStage> stage;  // the data of `snapshot`
  uint64_t ready_number = 0;
  std::vector<Message> messages;

  bool persists() const {
    return !entries.empty() || has_hard_state || membership.has_value() || snapshot.has_value();
  }
  bool empty() const { return !persists() && messages.empty(); }
  size_t entry_bytes() const {
    size_t bytes = 0;
    for (const Entry& entry : entries) bytes += entry.bytes().size();
    return bytes;
  }
};

// Collects the core's Readys into the next write of the log. Guarded by the core's lock.
class LogWorkBuilder {
 public:
  // Call once with the hard state stored in the log.
  void Open(const HardState& stored) { written_ = stored; }

  // Moves the parts of `ready` that concern the log into the next write. `stage` holds the data of its snapshot, if any.
  void Add(Ready* ready, const std::shared_ptr<SnapshotStage>& stage);
  void AddMembership(const Membership& membership);
  // Returns true if everything that was added is durable already, so that TakeMessages need not wait.
  bool all_durable() const { return !writing_ && !next_.persists(); }
  std::vector<Message> TakeMessages() { return std::exchange(next_.messages, {}); }

  const LogWork& next() const { return next_; }
  // Returns the next write. Unless it is empty, it is in progress until OnPersisted.
  LogWork Take();
  void OnPersisted() { writing_ = false; }

 private:
  LogWork next_;
  bool writing_ = false;
  HardState written_;
  std::optional<HardState> unwritten_;
};

}  // namespace kiwi::raft
