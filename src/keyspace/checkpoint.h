// Saves the keyspace to disk and loads it. A checkpoint is a file with the state at one applied
// index. It begins between two entries, is written by a background thread while the applier
// continues, and atomically replaces the previous one. checkpoint.cc explains how it stays
// consistent.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/function_ref.h"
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
  // Limit for the queue of old values, which the applier saves for the checkpoint before it changes
  // them. Above the limit, the applier writes the queue to the file itself.
  size_t queue_bytes_max = 64 << 20;
};

// Throttles a checkpoint. Called after each portion with the uncompressed bytes saved so far;
// returns the nanoseconds to pause. During a pause, the checkpoint still writes the old values that
// the applier has queued.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

class Checkpointer {
 public:
  // `keyspace` must outlive this object, and `files` must live until TakeOver replaces them.
  Checkpointer(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options = {});
  ~Checkpointer();

  // Loads the checkpoint, with its seed and settings, into the empty keyspace, on up to `threads`
  // threads. Call it once, first. Without a checkpoint, the result has applied_index 0.
  Result<CheckpointMeta> Load(int threads);

  // Freezes the state, which takes a few microseconds per database. The caller holds all stripes
  // exclusively. Only one checkpoint may be in progress.
  void Begin(CheckpointMeta meta);
  // Durably writes the state that Begin froze. It holds a shared stripe lock for tens of
  // microseconds at a time, and pauses only if `pace` asks it to. After an error, the previous
  // checkpoint stays valid.
  Status Run(const CheckpointPace& pace = {});

  // For tests: replaces the data in memory with the last complete checkpoint, as a restart would.
  // Returns kBusy and does nothing if the two differ, or if another checkpoint has begun.
  Status Reload(int threads);

  // Makes the current Run, and all later ones, end soon with kAborted. Thread-safe.
  void Cancel();

  // Returns true if the queue of old values exceeds a quarter of queue_bytes_max, so that applying
  // a write may soon wait for the disk. A thread that must not block should then let another thread
  // apply. Cheap. Must not run concurrently with TakeOver.
  bool FallsBehind() const;

  // Replaces this keyspace's contents with those of `next`'s keyspace, and switches to `next`'s
  // files. Frees all old keys before it calls `load`, which may fill `next`, so old and new keys
  // are never in memory together. All stripes stay locked meanwhile, so readers wait. No mutation
  // and no Begin may run concurrently. A checkpoint that has begun is abandoned: its Run returns
  // kAborted. On return, nothing uses the old files, and `next` and its keyspace may only be
  // destroyed.
  void TakeOver(Checkpointer& next, FunctionRef<void()> load = [] {});

  struct Progress {
    bool running = false;
    uint64_t applied_index = 0;  // index of the last complete checkpoint
    uint64_t pages_written = 0;  // by the last or current run
    uint64_t bytes_written = 0;
    int64_t duration_ms = 0;       // duration of the last complete checkpoint
    uint64_t unsaved_changes = 0;  // changes since the last complete checkpoint
    int64_t running_ms = -1;       // age of the checkpoint being written, or -1
  };
  Progress progress() const;  // any thread

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::keyspace
