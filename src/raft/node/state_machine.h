// The state machine that applies the log, and its snapshots. The server implements these interfaces
// with the keyspace.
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

// Called by a running checkpoint after each chunk, with the uncompressed bytes saved so far.
// Returns the nanoseconds for which it should pause; it may ask again meanwhile.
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

  // Checks whether a forwarded record may enter the log at the cluster's `feature_level`. The rules
  // are the same as for this node's own clients, so that Apply can execute every record. Runs on
  // the leader's transport thread, and must not block.
  virtual Status CheckForwarded(const RecordReader& /*record*/, uint64_t /*feature_level*/) const {
    return {};
  }

  // Reserves memory for a forwarded proposal's growth(), or returns false. The caller releases it
  // when the proposal ends. Both are thread-safe, and must not block.
  virtual bool ReserveMemory(uint64_t /*bytes*/) { return true; }
  virtual void ReleaseMemory(uint64_t /*bytes*/) {}

  // Freezes the state at meta.index, between two entries. This is quick, but may wait for readers. Returns false,
  // and does nothing, if it would block and `may_block` forbids that. RunCheckpoint then makes the frozen state
  // durable on the checkpoint thread, while Apply continues.
  virtual bool BeginCheckpoint(const SnapshotMeta& meta, MayBlock may_block) = 0;
  virtual Status RunCheckpoint(const CheckpointPace& pace) = 0;
  // Returns the approximate size of a checkpoint of the current state. Thread-safe.
  virtual uint64_t StateBytes() const { return 0; }
  // Returns true while a large value is arriving in pieces. Thread-safe.
  virtual bool Receiving() const { return false; }
  // Makes RunCheckpoint return kAborted soon, for a shutdown. Thread-safe.
  virtual void CancelCheckpoint() {}

  // --- Poison records. Optional, and serialised with Apply. Without these methods, a poison record
  // stops the node at every start. ---

  // Stores rule.idle durably, and keeps the rule for a failure in Apply. After an error the node applies nothing, and
  // calls again.
  virtual Status StoreMark(const MarkRule& /*rule*/) { return {}; }
  // Describes the record with this number.
  virtual RecordSummary Summarize(const Entry& /*entry*/, uint64_t /*record*/) const { return {}; }
  // Makes Apply skip a record of a later entry.
  virtual void Void(RecordPosition /*position*/) {}

  // --- Snapshots. Optional, but a node that needs compacted entries cannot catch up without them.
  // ---

  // Opens the last durable checkpoint for reading in chunks of at most `chunk_bytes`, or returns
  // kUnavailable if there is none. Thread-safe. The state machine must outlive the reader.
  virtual Result<std::unique_ptr<SnapshotReader>> OpenSnapshot(size_t /*chunk_bytes*/) {
    return Status(StatusCode::kUnavailable, "this state machine has no snapshots");
  }
  // Prepares to receive a snapshot, or returns kBusy while another one is staged. Thread-safe.
  virtual Result<std::unique_ptr<SnapshotStage>> StageSnapshot() {
    return Status(StatusCode::kUnavailable, "this state machine takes no snapshots");
  }
  // Replaces the state with the finished stage, which cannot be used again. Called in place of
  // Apply; the next entry is the one after stage.meta().index. The log has already synced the
  // stage's meta() and state_dir() in one batch, so after a crash the node starts with the new
  // state.
  //
  // A running checkpoint finishes its current chunk and returns kAborted. The old state is freed
  // before the new one is loaded. This takes as long as a restart, and reads wait meanwhile.
  virtual Status InstallSnapshot(SnapshotStage& /*stage*/) {
    return {StatusCode::kUnavailable, "this state machine takes no snapshots"};
  }
};

}  // namespace kiwi::raft
