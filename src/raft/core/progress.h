// Progress of one follower as its leader knows it, and how fast the leader may send to it.
//
//   probe      the point of agreement is unknown: one append at a time
//   replicate  it is known: appends are pipelined within a window, and next runs ahead of match
//   snapshot   the follower needs compacted entries: nothing is sent until it has the snapshot
#pragma once

#include <cstdint>

#include "raft/core/ring.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Appends sent to one follower and not answered yet: the index of their last entry, and their
// bytes.
class Inflights {
 public:
  Inflights(size_t max_messages, uint64_t max_bytes)
      : max_messages_(max_messages), max_bytes_(max_bytes) {}

  // One message may exceed the byte limit, so that an entry of any size can be sent.
  bool Full() const {
    return appends_.size() >= max_messages_ || (bytes_ >= max_bytes_ && !appends_.empty());
  }
  void Add(LogIndex last, uint64_t bytes);
  // Call when everything up to `index` has arrived.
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

  // Returns true if match grew.
  bool OnAck(LogIndex index);
  // The follower may have lost acknowledged entries. Its log now ends at `end` and must be compared
  // again.
  void OnLost(LogIndex end);
  // The follower refused an append after `rejected` and suggests to look for agreement at `hint`.
  // Returns false if the rejection is outdated.
  bool OnReject(LogIndex rejected, LogIndex hint);
  // An append with entries up to `last` is sent (without entries: last == next - 1).
  void OnSend(LogIndex last, uint64_t bytes);
  bool Paused() const;

  NodeId id;
  LogIndex match = 0;
  LogIndex next;
  ProgressState state = ProgressState::kProbe;
  bool probe_sent = false;        // probe: one append is not answered yet
  LogIndex pending_snapshot = 0;  // snapshot: the one being sent
  LogIndex sent_commit = 0;       // the commit index of the last append sent
  // The follower needs a snapshot that covers this index. 0: entries are enough.
  LogIndex snapshot_from = 0;
  bool diverged = false;  // It keeps committed entries that the leader lacks, and is sent nothing.
  // The recovery with this nonce is answered once the entry at `barrier` is committed (recovery.cc). 0: none.
  uint64_t recovery_nonce = 0;
  LogIndex barrier = 0;
  bool recently_active = false;  // answered since the last quorum check
  bool active_before = false;    // answered between the last two quorum checks
  bool learner = false;
  uint64_t acked_round = 0;  // latest heartbeat round that it answered
  uint64_t promise_end = 0;  // the leader's tick until which it elects nobody else
  Inflights inflights;
};

}  // namespace kiwi::raft
