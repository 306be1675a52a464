#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <vector>

#include "base/clock.h"
#include "raft/node/state_machine.h"
#include "raft/snapshot/host.h"
#include "raft/snapshot/wire.h"

namespace kiwi::raft {

// Token bucket that may be overdrawn by one chunk. So chunks of any size can be sent, and the
// average rate still holds.
class RateLimiter {
 public:
  // 0 means unlimited. The current balance of tokens is kept.
  void SetRate(uint64_t bytes_per_second) { rate_ = bytes_per_second; }
  // Returns the milliseconds until the next chunk may be sent.
  int64_t WaitMs(int64_t now_ns);
  void Spend(size_t bytes);

 private:
  uint64_t rate_ = 0;
  double tokens_ = 0;
  int64_t filled_ns_ = -1;
};

class SnapshotSender {
 public:
  static constexpr int64_t kForever = -1;

  SnapshotSender(const SnapshotTransferOptions& options, StateMachine* machine, SnapshotHost* host,
                 SnapshotWire* wire, Clock* clock);

  void Begin(Message message);
  void CancelAll() { peers_.clear(); }
  void OnAck(NodeId from, std::string_view payload);
  // The stream to the peer broke, or the peer violates the protocol.
  void OnBroken(NodeId peer, const Status& why);
  // Sends at most one chunk to each peer, and checks timeouts. Returns the milliseconds until the
  // next call is needed if no ack arrives, or kForever when idle.
  int64_t Poll(uint64_t bytes_per_second);

  // Returns the lowest index of the snapshots being sent, or the maximum if there is none.
  LogIndex LowestServedIndex() const;
  void AppendProgress(std::vector<SnapshotProgress>* out) const;

 private:
  enum class Phase : uint8_t {
    kKept,  // idle; the reader is kept for the next attempt
    kBackoff,  // waiting until due_ms to begin
    kBegun,  // Begin was sent; waiting for the receiver's position
    kStreaming,  // sending chunks
    kFinishing,  // the receiver has all chunks
  };
  struct Outgoing {
    Phase phase = Phase::kKept;
    Message message;
    std::unique_ptr<SnapshotReader> reader;
    SnapshotStream stream;
    uint64_t next = 0;            // position of the chunk to send
    uint64_t acked = 0;           // position confirmed by the receiver
    bool at_end = false;          // the chunk before `next` was the last one
    std::deque<uint64_t> flying;  // end positions of unconfirmed chunks
    // kKept: when to drop the reader. kBackoff: when to begin. Otherwise: when an ack is overdue
    // (in kStreaming, only while chunks are unconfirmed).
    int64_t due_ms = 0;
    int64_t backoff_ms = 0;     // after the last failure
    int64_t not_before_ms = 0;  // end of that pause
    bool moved = false;         // a chunk was accepted in this attempt
    int again = 0;  // consecutive requests for the same position
    int64_t started_unix_ms = 0;
  };
  using Peers = std::map<NodeId, Outgoing>;

  int64_t NowMs() const { return clock_->MonotonicNs() / 1'000'000; }
  static bool Active(const Outgoing& out) { return out.phase != Phase::kKept; }
  Status Open(Outgoing* out);
  void SendBegin(NodeId peer, Outgoing* out);
  // Returns true if a chunk was sent. Otherwise call again after *wait_ms.
  bool SendChunk(NodeId peer, Outgoing* out, int64_t* wait_ms);
  bool Advance(NodeId peer, Outgoing* out, int64_t* wait_ms);
  void Accepted(NodeId peer, Outgoing* out, uint64_t position);
  void Again(NodeId peer, Outgoing* out, uint64_t position);
  void AwaitDone(Outgoing* out);
  void Succeeded(NodeId peer);
  enum class Keep : uint8_t { kNothing, kReader };
  // Ends the attempt, starts the backoff, and reports the failure to the host.
  void Failed(NodeId peer, Outgoing* out, const Status& why, Keep keep);

  const SnapshotTransferOptions options_;
  StateMachine* const machine_;
  SnapshotHost* const host_;
  SnapshotWire* const wire_;
  Clock* const clock_;
  RateLimiter limiter_;
  Peers peers_;
  NodeId last_served_ = kNoNode;
  uint64_t attempts_ = 0;
};

}  // namespace kiwi::raft
