// Interface of the state machine that applies the log. The server implements it with the keyspace.
#pragma once

#include <memory>
#include <span>
#include <string>

#include "base/may_block.h"
#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"
#include "raft/node/snapshot.h"

namespace kiwi::raft {

class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // Applies one committed normal entry with data, in log order, exactly once. Calls are serialised
  // but come from different threads. `local` contains the proposals of the entry, in the order of
  // its records, if this node proposed it and its clients still wait; otherwise it is empty. An
  // error means that the entry cannot be understood; the node then stops instead of diverging.
  // kBusy: the thread may not block and would have had to. The next call has the same entry and continues
  // from there.
  virtual Status Apply(const Entry& entry, std::span<Proposal* const> local,
                       MayBlock may_block) = 0;

  // Checks whether a record forwarded by another node may enter the log. The rules are those for
  // this node's own clients, so that apply can execute every record. The error message says what is
  // wrong. Called on the leader, on the transport's thread; must not wait. feature_level: the
  // cluster's.
  virtual Status CheckForwarded(const RecordReader& /*record*/, uint64_t /*feature_level*/) const {
    return {};
  }

  // Reserves memory for what a forwarded proposal may add (Proposal::growth). If it returns true,
  // call ReleaseMemory once the proposal was applied or has failed. Any thread; never waits.
  virtual bool ReserveMemory(uint64_t /*bytes*/) { return true; }
  virtual void ReleaseMemory(uint64_t /*bytes*/) {}

  // Freezes the state at meta.index, between two entries. This is quick, but may wait for readers.
  // Then RunCheckpoint makes the frozen state durable on its own thread, while Apply continues.
  // Returns false if the thread may not block and would have had to; nothing was done then.
  virtual bool BeginCheckpoint(const SnapshotMeta& meta, MayBlock may_block) = 0;
  virtual Status RunCheckpoint() = 0;
  // Approximate size of a checkpoint written now. Any thread.
  virtual uint64_t StateBytes() const { return 0; }
  // True while a large value comes in, piece by piece. Any thread.
  virtual bool Receiving() const { return false; }
  // The node stops: RunCheckpoint soon returns kAborted. Any thread.
  virtual void CancelCheckpoint() {}

  // --- snapshots; without them, as in this class, a node that lags too far cannot catch up ---
  // Opens the last durable checkpoint, in chunks of at most `chunk_bytes`. kUnavailable: there is
  // none. Any thread; the machine must outlive the reader.
  virtual Result<std::unique_ptr<SnapshotReader>> OpenSnapshot(size_t /*chunk_bytes*/) {
    return Status(StatusCode::kUnavailable, "this state machine has no snapshots");
  }
  // Any thread. kBusy: another snapshot is being staged.
  virtual Result<std::unique_ptr<SnapshotStage>> StageSnapshot() {
    return Status(StatusCode::kUnavailable, "this state machine takes no snapshots");
  }
  // Replaces the current state by the finished stage, at a point where Apply would be called. The
  // next entry to apply is the one after stage.meta().index. Before this call, the log recorded
  // meta() and state_dir() in one synced batch; after a crash in between, the node starts with the
  // new state. Waits for the chunk that a running checkpoint is writing, and RunCheckpoint then
  // returns kAborted. Otherwise it takes microseconds per stripe. The stage cannot be used again.
  virtual Status InstallSnapshot(SnapshotStage& /*stage*/) {
    return {StatusCode::kUnavailable, "this state machine takes no snapshots"};
  }
};

}  // namespace kiwi::raft
