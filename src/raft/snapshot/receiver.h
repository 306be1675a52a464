#pragma once

#include <cstdint>
#include <memory>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "raft/node/state_machine.h"
#include "raft/snapshot/host.h"
#include "raft/snapshot/wire.h"

namespace kiwi::raft {

class SnapshotReceiver {
 public:
  static constexpr int64_t kForever = -1;

  SnapshotReceiver(const SnapshotTransferOptions& options, StateMachine* machine,
                   SnapshotHost* host, SnapshotWire* wire, Clock* clock);

  // Writes a chunk. After the last one it also finishes the snapshot, which may take as long as a
  // restart.
  void OnRequest(NodeId from, std::string_view payload);
  // The stream from the peer broke. The received part is kept for a while.
  void OnBroken(NodeId peer);
  // The peer exceeded the window, so some of its messages were lost.
  void OnOverflow(NodeId peer);
  // Drops an abandoned transfer. Returns the milliseconds until the next call is needed, or
  // kForever when idle.
  int64_t Poll();

  void AppendProgress(std::vector<SnapshotProgress>* out) const;

 private:
  struct Incoming {
    NodeId from = kNoNode;
    SnapshotStream stream;
    Message message;
    uint64_t estimated_bytes = 0;
    std::unique_ptr<SnapshotStage> stage;
    // True while the sender's attempt is active. Otherwise the stage waits for the next attempt.
    bool attached = false;
    bool asked_again = false;  // Waiting for the chunk at the stage's position.
    int damaged = 0;  // consecutive damaged chunks
    int64_t heard_ms = 0;
    int64_t started_unix_ms = 0;
  };

  int64_t NowMs() const { return clock_->MonotonicNs() / 1'000'000; }
  void OnBegin(NodeId from, SnapshotRequest request);
  // Returns ok if the offered snapshot should be received.
  Status Evaluate(NodeId from, const SnapshotRequest& request) const;
  void OnChunk(NodeId from, const SnapshotRequest& request);
  Status CheckFirst() const;
  void AskAgain();
  void Finish();
  void Fail(const Status& why);
  void Answer(SnapshotAckState state, std::string_view reason = {});
  void AnswerTo(NodeId peer, const SnapshotAck& ack);

  const SnapshotTransferOptions options_;
  StateMachine* const machine_;
  SnapshotHost* const host_;
  SnapshotWire* const wire_;
  Clock* const clock_;
  Incoming incoming_;  // empty unless it has a stage
  Term newest_term_ = 0;
  // The last completed snapshot, in case its sender did not receive the answer.
  NodeId done_from_ = kNoNode;
  uint64_t done_id_ = 0;
};

}  // namespace kiwi::raft
