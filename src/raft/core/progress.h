// The leader's view of one follower's log, and flow control for it. A follower is in one of three
// states:
//
//   probe      the matching index is unknown: one append at a time
//   replicate  the matching index is known: appends are pipelined within a window
//   snapshot   the follower needs compacted entries: it gets none until it has a snapshot
#pragma once

#include <algorithm>
#include <cstdint>

#include "raft/core/ring.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Unacknowledged appends to one follower.
class Inflights {
 public:
  Inflights(size_t max_messages, uint64_t max_bytes)
      : max_messages_(max_messages), max_bytes_(max_bytes) {}

  // Returns true if no further append may be sent. A single append may exceed the byte limit, so
  // that an entry of any size can be sent.
  bool Full() const {
    return appends_.size() >= max_messages_ || (bytes_ >= max_bytes_ && !appends_.empty());
  }
  void Add(LogIndex last, uint64_t bytes);
  // Forgets the appends up to `index`, which the follower has acknowledged.
  void FreeUpTo(LogIndex index);
  void FreeFirst();
  void Clear();
  size_t count() const { return appends_.size(); }
  uint64_t bytes() const { return bytes_; }

 private:
  struct Append {
    LogIndex last = 0;
    uint64_t bytes = 0;
  };
  size_t max_messages_;
  uint64_t max_bytes_;
  uint64_t bytes_ = 0;
  Ring<Append> appends_;
};

enum class ProgressState : uint8_t { kProbe, kReplicate, kSnapshot };

const char* ProgressStateName(ProgressState state);

// Invariant: match < next.
struct Progress {
  Progress(NodeId node, LogIndex next_index, size_t max_messages, uint64_t max_bytes)
      : id(node), next(next_index), inflights(max_messages, max_bytes) {}

  void BecomeProbe();
  void BecomeReplicate();
  void BecomeSnapshot(LogIndex index);

  // Records that the follower has the log up to `index`. Returns true if `match` grew.
  bool OnAck(LogIndex index);
  // Handles a follower that may have lost entries: forgets its acknowledgements, and starts probing
  // at `end`, the last index that it still has.
  void OnLost(LogIndex end);
  // Moves `next` back after the follower has rejected an append. `rejected` is the index that
  // preceded that append's entries, and `hint` is the index at which the follower suggests probing.
  // Returns false, and does nothing, if the rejection is outdated.
  bool OnReject(LogIndex rejected, LogIndex hint);
  // Records an append with entries up to `last`. For an empty append, last == next - 1.
  void OnSend(LogIndex last, uint64_t bytes);
  bool Paused() const;
  // Returns the index up to which the follower's read lease lets the leader commit.
  LogIndex marked() const { return std::max(match, received); }

  NodeId id;
  LogIndex match = 0;
  LogIndex next;
  ProgressState state = ProgressState::kProbe;
  bool probe_sent = false;        // kProbe: an append is unanswered
  LogIndex pending_snapshot = 0;  // kSnapshot: index of the snapshot being sent
  LogIndex last_snapshot = 0;     // index of the latest snapshot that was offered
  LogIndex sent_commit = 0;       // the commit index that the follower has been sent
  bool awaits_commit = false;     // See Message::awaits_commit.
  // If not 0, the follower needs a snapshot that covers at least this index.
  LogIndex snapshot_from = 0;
  // The follower has committed entries that the leader lacks, so it gets no appends.
  bool diverged = false;
  // The nonce of the follower's latest recovery request, and the index of the empty entry that the
  // leader appended for it (Core::PassBarrier). 0: none.
  uint64_t recovery_nonce = 0;
  LogIndex barrier = 0;
  bool recently_active = false;  // answered since the last quorum check
  bool active_before = false;    // answered between the last two quorum checks
  uint64_t silent_checks = 0;    // consecutive quorum checks without an answer
  bool unreachable = false;      // reported as unreachable since its last answer
  bool learner = false;
  uint64_t acked_round = 0;  // latest heartbeat round that the follower has answered
  // The follower has promised to stay out of elections until this tick of the leader's clock.
  uint64_t promise_end = 0;
  // The follower may hold a read lease until this tick, so no commit passes marked() before it.
  uint64_t hold_end = 0;
  LogIndex received = 0;  // The highest receipt. The follower may have lost these entries.
  Inflights inflights;
};

}  // namespace kiwi::raft
