// The state machine that applies the log, and its snapshots. The server implements these interfaces
// with the keyspace.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "base/thread.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/poison_tracker.h"
#include "raft/node/proposal.h"

namespace kiwi::raft {

// A snapshot is a stream of opaque chunks from one node's state machine to another's. It is sent to
// a peer that needs entries that have already been compacted (docs/formats.md, "Checkpoint,
// snapshot and backup").

// Reads a consistent view of the last durable checkpoint. An open reader does not delay new
// checkpoints, but it keeps superseded checkpoint data on disk, so destroy it soon. Not
// thread-safe.
class SnapshotReader {
 public:
  virtual ~SnapshotReader() = default;

  // Returns the metadata of the checkpoint being read. It may be older than the log's current
  // snapshot, so the kSnapshot message must carry this metadata and not the log's.
  virtual const SnapshotMeta& meta() const = 0;
  // Returns the id of the stream, which differs for each reader. A receiver can resume only a
  // stream with the same id.
  virtual uint64_t id() const = 0;
  // Returns the approximate size of the stream, to show progress.
  virtual uint64_t estimated_bytes() const = 0;
  // Returns the chunk at `position`, which must be 0 or the end of an earlier chunk. The chunk
  // boundaries of a stream never change, and an empty chunk marks its end. Returns kInvalidArgument
  // if no chunk begins at `position`.
  virtual Result<std::string> Read(uint64_t position) = 0;
};

// Writes an incoming snapshot to disk, beside the current state. Destroying an unfinished stage
// removes its files. After a successful Finish the log may refer to the files, so they stay until
// the next start, unless NotTaken was called. Not thread-safe.
class SnapshotStage {
 public:
  virtual ~SnapshotStage() = default;

  // Checks and writes the next chunk. Returns kInvalidArgument if it is not the chunk at
  // position(), and kCorruption if it is damaged; the caller may then try again. Returns
  // kSerialization if this release does not know the format. After other errors the stage cannot be
  // used.
  virtual Status Write(std::string_view chunk) = 0;
  virtual uint64_t position() const = 0;
  // Returns the id of the incoming stream, or 0 before the first chunk.
  virtual uint64_t id() const = 0;
  // Returns the snapshot's metadata, which is valid after the first chunk.
  virtual const SnapshotMeta& meta() const = 0;
  // Returns the replicated clock at meta().index, which is valid after the first chunk.
  virtual EntryTime clock() const { return {}; }
  // Returns true once the last chunk is written, and only Finish remains.
  virtual bool complete() const = 0;
  // Makes the snapshot durable and checks that it would load, while the current state stays in use.
  // This needs little memory but takes about as long as a restart, so call it on a thread that may
  // block. Calls `progressed` on that thread after each part of the work. On an error the snapshot
  // cannot be used, and the current state is unchanged.
  virtual Status Finish(FunctionRef<void()> progressed) = 0;
  // Returns LogBatch::state_dir for the batch that records the snapshot. It is valid after Finish.
  virtual const std::string& state_dir() const = 0;
  // Makes the destructor remove the snapshot's files. Call after Finish if the log will never refer
  // to them.
  virtual void NotTaken() {}
};

// How far this node has applied its log. Thread-safe, but only the applier calls the setters.
class AppliedState {
 public:
  LogIndex index() const { return index_.load(std::memory_order_acquire); }
  Term term() const { return term_.load(); }
  // Returns the cluster's feature level according to the applied membership.
  uint64_t feature_level() const { return feature_level_.load(std::memory_order_relaxed); }

  void SetPosition(Term term, LogIndex index) {
    // A new leader that sees its term here must also see the clock of the earlier entries.
    term_.store(term, std::memory_order_release);
    index_.store(index, std::memory_order_release);
  }
  // Sets the feature level, and returns the previous one.
  uint64_t SetFeatureLevel(uint64_t level) { return feature_level_.exchange(level); }

 private:
  std::atomic<LogIndex> index_{0};
  std::atomic<Term> term_{0};
  std::atomic<uint64_t> feature_level_{kBaseFeatureLevel};
};

// A callback that paces a running checkpoint. It is called after each chunk with the uncompressed
// bytes saved so far, and returns how many nanoseconds the checkpoint should pause. It may be
// called again during the pause.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // Applies a committed normal entry that has data. The node passes each entry once, in log order.
  // Its calls are serialised, but come from different threads. If this node built the entry and
  // still tracks it, `local` holds its proposals in the order of the records; otherwise `local` is
  // empty.
  //
  // Returns kBusy if the call would block and `may_block` forbids that. The next call passes the
  // same entry, and must continue where this one stopped. Any other error means that the entry
  // cannot be understood, and the node stops instead of diverging.
  virtual Status Apply(const Entry& entry, std::span<Proposal* const> local,
                       MayBlock may_block) = 0;

  // Loads from disk, in parallel, what the next entries will need. `next` returns these entries in
  // order, and then null; the state machine takes as many as it wants. This is only a hint, which
  // Apply does not rely on. Serialised with Apply, and may block.
  virtual void FetchAhead(FunctionRef<const Entry*()> /*next*/) {}

  // Checks whether a forwarded record may enter the log at the cluster's `feature_level`. The rules
  // are the same as for this node's own clients, so that Apply can execute every record. Runs on
  // a net loop of the leader, and must not block.
  virtual Status CheckForwarded(const RecordReader& /*record*/, uint64_t /*feature_level*/) const {
    return {};
  }

  // Appends the hash slots of the keys that a logged command may change, or returns false if they
  // are unknown. Local reads rely on this (read_lease.h). A command that changes anything else
  // that reads see must be proposed with kEveryStripe. Thread-safe; must not block.
  virtual bool FindSlots(ArgSpan /*args*/, std::vector<uint16_t>* /*slots*/) const { return false; }

  // Reserves memory for a forwarded proposal's growth(), or returns false if there is not enough.
  // The caller must call ReleaseMemory when the proposal ends. Both methods are thread-safe, and
  // must not block.
  virtual bool ReserveMemory(uint64_t /*bytes*/) { return true; }
  virtual void ReleaseMemory(uint64_t /*bytes*/) {}
  // Returns true if a failed ReserveMemory starts to free memory, so that the proposal should wait.
  // If that fails, the state machine calls Proposer::RefuseHeld. Thread-safe; must not block.
  virtual bool FreesMemory() const { return false; }

  // Freezes the state at meta.index, between two entries. This is quick, but may wait for readers.
  // Returns false, and does nothing, if it would block and `may_block` forbids that. RunCheckpoint
  // then makes the frozen state durable on the checkpoint thread, while Apply continues.
  virtual bool BeginCheckpoint(const SnapshotMeta& meta, MayBlock may_block) = 0;
  virtual Status RunCheckpoint(const CheckpointPace& pace) = 0;
  // Drops the frozen state, in place of RunCheckpoint.
  virtual void AbandonCheckpoint() {}
  // Returns the approximate size of a checkpoint of the current state. Thread-safe.
  virtual uint64_t StateBytes() const { return 0; }
  // Returns true while a large value is arriving in pieces. Thread-safe.
  virtual bool Receiving() const { return false; }
  // Makes RunCheckpoint return kAborted soon, for a shutdown. Thread-safe.
  virtual void CancelCheckpoint() {}
  // Removes the last checkpoint of a node without NodeOptions::log_on_disk. Open readers keep
  // working. Runs on the checkpoint thread, between checkpoints.
  virtual void DropCheckpoint() {}

  // --- Poison records ---
  // These methods are optional, and serialised with Apply. Without them, a poison record stops the
  // node at every start.

  // Stores the mark rule.idle durably. Keeps `rule`, and follows it while Apply runs. If this
  // returns an error, the node stops applying and retries the call.
  virtual Status StoreMark(const MarkRule& /*rule*/) { return {}; }
  // Describes one record of the entry. `record` is its number, as in RecordPosition::record.
  virtual RecordSummary Summarize(const Entry& /*entry*/, uint64_t /*record*/) const { return {}; }
  // Makes Apply skip records of later entries.
  virtual void SkipPoison(const PoisonSkip& /*skip*/) {}

  // --- Snapshots ---
  // These methods are optional, but without them a node cannot catch up once the entries that it
  // needs are compacted.

  // Opens the last durable checkpoint for reading in chunks of at most `chunk_bytes`, or returns
  // kUnavailable if there is none. Thread-safe. The state machine must outlive the reader.
  virtual Result<std::unique_ptr<SnapshotReader>> OpenSnapshot(size_t /*chunk_bytes*/) {
    return Status(StatusCode::kUnavailable, "this state machine has no snapshots");
  }
  // Prepares to receive a snapshot, or returns kBusy while another one is staged. Thread-safe.
  virtual Result<std::unique_ptr<SnapshotStage>> StageSnapshot() {
    return Status(StatusCode::kUnavailable, "this state machine takes no snapshots");
  }
  // Replaces the state with the snapshot in `stage`, which must be finished and cannot be used
  // again. Called in place of Apply; the next entry is the one after stage.meta().index. The log
  // has already synced the stage's meta() and state_dir() in one batch, so after a crash the node
  // starts with the new state.
  //
  // A running checkpoint finishes its current chunk and returns kAborted. The old state is freed
  // before the new one is loaded. This takes as long as a restart, and reads wait meanwhile.
  virtual Status InstallSnapshot(SnapshotStage& /*stage*/) {
    return {StatusCode::kUnavailable, "this state machine takes no snapshots"};
  }
};

}  // namespace kiwi::raft
