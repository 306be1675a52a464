// Defines the state machine that applies the log. The server implements the interface with the keyspace.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>

#include "base/status.h"
#include "base/thread.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/poison_tracker.h"
#include "raft/node/proposal.h"
#include "raft/node/snapshot.h"

namespace kiwi::raft {

// A running checkpoint calls this after each portion, with the bytes of the state that it has saved before
// compression. It should pause for the returned nanoseconds, and may ask again meanwhile.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // Applies a committed normal entry that has data. The node passes each entry once, in log order. Its calls are
  // serialised, but come from different threads. If this node built the entry and still tracks it, `local` holds
  // its proposals in the order of the records; otherwise `local` is empty.
  //
  // Returns kBusy if the call would block and `may_block` forbids that. The next call passes the same entry, and
  // must continue where this one stopped. Any other error means that the entry cannot be understood, and the node
  // stops instead of diverging.
  virtual Status Apply(const Entry& entry, std::span<Proposal* const> local,
                       MayBlock may_block) = 0;

  // Checks whether a forwarded record may enter the log at the cluster's `feature_level`, and says in the error
  // what is wrong. The rules are those for this node's own clients, so that Apply can execute every record. The
  // leader calls this on the transport's thread, so it must not block.
  virtual Status CheckForwarded(const RecordReader& /*record*/, uint64_t /*feature_level*/) const {
    return {};
  }

  // Reserves memory for the growth of a forwarded proposal (Proposal::growth), or returns false. The caller must
  // release it once the proposal has ended. Any thread may call these two, and they must not block.
  virtual bool ReserveMemory(uint64_t /*bytes*/) { return true; }
  virtual void ReleaseMemory(uint64_t /*bytes*/) {}

  // Freezes the state at meta.index, between two entries. This is quick, but may wait for readers. Returns false,
  // and does nothing, if it would block and `may_block` forbids that. RunCheckpoint then makes the frozen state
  // durable on the checkpoint thread, while Apply continues.
  virtual bool BeginCheckpoint(const SnapshotMeta& meta, MayBlock may_block) = 0;
  virtual Status RunCheckpoint(const CheckpointPace& pace) = 0;
  // Returns the approximate size of a checkpoint of the present state. Any thread may call this.
  virtual uint64_t StateBytes() const { return 0; }
  // Returns true while a large value arrives in pieces. Any thread may call this.
  virtual bool Receiving() const { return false; }
  // Makes RunCheckpoint return kAborted soon, because the node stops. Any thread may call this.
  virtual void CancelCheckpoint() {}

  // --- Without the following methods, a poison record stops the node at every start. They are called like Apply. ---

  // Stores rule.idle durably, and keeps the rule for a failure in Apply. After an error the node applies nothing, and
  // calls again.
  virtual Status StoreMark(const MarkRule& /*rule*/) { return {}; }
  // Describes the record with this number.
  virtual RecordSummary Summarize(const Entry& /*entry*/, uint64_t /*record*/) const { return {}; }
  // Makes Apply skip a record of a later entry.
  virtual void Void(RecordPosition /*position*/) {}

  // --- Without the following methods, a node that lags behind the log cannot catch up. ---

  // Opens the last durable checkpoint for reading in chunks of at most `chunk_bytes`, or returns kUnavailable if
  // there is none. Any thread may call this. The state machine must outlive the reader.
  virtual Result<std::unique_ptr<SnapshotReader>> OpenSnapshot(size_t /*chunk_bytes*/) {
    return Status(StatusCode::kUnavailable, "this state machine has no snapshots");
  }
  // Prepares to receive a snapshot, or returns kBusy while another one is staged. Any thread may call this.
  virtual Result<std::unique_ptr<SnapshotStage>> StageSnapshot() {
    return Status(StatusCode::kUnavailable, "this state machine takes no snapshots");
  }
  // Replaces the state by the finished stage, which cannot be used again. The node calls this in place of Apply,
  // and continues with the entry after stage.meta().index. The log has already synced the stage's meta() and
  // state_dir() in one batch, so a node that crashes now starts with the new state. A running checkpoint finishes
  // its present chunk first, and then returns kAborted. The call frees the old state before it loads the new one.
  // It takes as long as a restart, and reads wait meanwhile.
  virtual Status InstallSnapshot(SnapshotStage& /*stage*/) {
    return {StatusCode::kUnavailable, "this state machine takes no snapshots"};
  }
};

}  // namespace kiwi::raft
