// Saves the keyspace to disk and loads it. A checkpoint is a file that holds the state at one
// applied index. The state is frozen between two log entries, and a background thread then writes
// it while the applier continues. The finished file atomically replaces the previous checkpoint.
// checkpoint.cc explains how the saved state stays consistent.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/function_ref.h"
#include "base/memory_usage.h"
#include "base/status.h"
#include "keyspace/keyspace.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {

struct CheckpointMeta {
  uint64_t applied_index = 0;
  std::string host;  // opaque to the keyspace: Raft term, membership and the like
};

struct CheckpointOptions {
  size_t written_together_bytes = 256 << 10;  // approximate size of one write
  // Size limit for the queue of old values. Before the applier changes a value that the checkpoint
  // has not saved yet, it copies the value to this queue. Above the limit, the applier itself
  // writes queued values to the file.
  size_t queue_bytes_max = 64 << 20;
  // While this shows that memory is short, the queue holds only one write, and the applier also
  // writes large values itself.
  memory::Usage (*read_usage)() = memory::ReadUsage;
};

// A callback that throttles a checkpoint. It is called after each portion of data with the number
// of uncompressed bytes saved so far, and returns how many nanoseconds to pause. During a pause,
// the checkpoint still writes the old values that the applier has queued.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

// Returns the number of threads with which this machine should load a checkpoint.
int LoadThreads();

class Checkpointer {
 public:
  // `keyspace` must outlive this object. So must `files`, unless TakeOver replaces it first.
  Checkpointer(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options = {});
  ~Checkpointer();

  // Loads the checkpoint, including its hash seed and settings, into the empty keyspace, using up
  // to `threads` threads. Call this once, before any other method. If there is no checkpoint, the
  // result has applied_index 0.
  Result<CheckpointMeta> Load(int threads);

  // Begins a checkpoint by freezing the state, which takes a few microseconds per database. The
  // caller must hold all stripe locks exclusively. Only one checkpoint may be in progress.
  void Begin(CheckpointMeta meta);
  // Durably writes the state that Begin froze. It holds a shared stripe lock for tens of
  // microseconds at a time, and pauses only if `pace` asks it to. After an error, the previous
  // checkpoint stays valid.
  Status Run(const CheckpointPace& pace = {});
  // Call this instead of Run to drop the frozen state. The previous checkpoint stays valid.
  void Abandon();

  // For tests: replaces the data in memory with the last complete checkpoint, as a restart would.
  // Returns kBusy and does nothing if the data has changed since that checkpoint, or if another
  // checkpoint has begun. Call this between two entries, in place of the applier.
  Status Reload(int threads);

  // Makes the current Run, and all later ones, end soon with kAborted. Thread-safe.
  void Cancel();

  // Returns true if the queue of old values exceeds a quarter of queue_bytes_max or memory is
  // short, so that applying a write may soon wait for the disk. A thread that must not block should
  // then let another thread apply. Cheap. Must not run concurrently with TakeOver.
  bool FallsBehind() const;
  // Sleeps if the running checkpoint is starving for stripe locks (see StarvationGuard). Call this
  // between writes, with no stripe held. Must not run concurrently with TakeOver.
  void GiveWay() const;

  // Replaces this keyspace's contents with those of `next`'s keyspace, and switches to `next`'s
  // files. The `load` callback may fill `next`. All old keys are freed before it is called, so old
  // and new keys are never in memory together.
  //
  // All stripes stay locked meanwhile, so readers wait. No mutation and no Begin may run
  // concurrently. A checkpoint that has begun is abandoned: its Run returns kAborted. On return,
  // the old files are no longer in use, and the only valid operation on `next` and its keyspace is
  // destruction.
  void TakeOver(Checkpointer& next, FunctionRef<void()> load = [] {});

  struct Progress {
    bool running = false;
    uint64_t applied_index = 0;  // index of the last complete checkpoint
    uint64_t pages_written = 0;  // by the current checkpoint, or else the last one
    uint64_t bytes_written = 0;
    int64_t duration_ms = 0;       // duration of the last complete checkpoint
    uint64_t unsaved_changes = 0;  // changes since the last complete checkpoint
    int64_t running_ms = -1;       // age of the checkpoint being written, or -1
  };
  Progress progress() const;  // any thread

 private:
  // Runs the checkpoint, or abandons it if `pace` is null.
  Status Finish(const CheckpointPace* pace);

  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::keyspace
