// Persists the keyspace. A checkpoint is a file with the state at one applied index. It begins
// between two entries, is written by a background thread while the applier continues, and
// atomically replaces the previous one.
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
  std::string host;  // opaque to the keyspace: the host's term, membership and the like
};

struct CheckpointOptions {
  size_t written_together_bytes = 256 << 10;  // approximate size of one write
  // Above this queue size, the applier writes the queue itself.
  size_t queue_bytes_max = 64 << 20;
};

// A running checkpoint calls this after each portion, with the bytes that it has saved before compression, and pauses
// for the returned nanoseconds. During a pause it still writes what the applier has saved.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

class Checkpointer {
 public:
  // `keyspace` must outlive this object, and `files` must live until TakeOver replaces them.
  Checkpointer(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options = {});
  ~Checkpointer();

  // Loads the checkpoint, with its seed and settings, into the empty keyspace, on up to `threads`
  // threads. Call it once, first. Without a checkpoint, the result has applied_index 0.
  Result<CheckpointMeta> Load(int threads);

  // Freezes the state, in some microseconds per database. The caller holds all stripes exclusively.
  // Only one checkpoint may be in progress.
  void Begin(CheckpointMeta meta);
  // Durably writes the state that Begin froze. Takes shared stripe locks for some tens of
  // microseconds at a time. After an error, the previous checkpoint stays valid. Without `pace`, it
  // never pauses.
  Status Run(const CheckpointPace& pace = {});

  // For tests: replaces the data in memory with the last complete checkpoint, as a restart would.
  // Returns kBusy and does nothing if the two differ, or if another checkpoint has begun.
  Status Reload(int threads);

  // Makes the current Run, and all later ones, end soon with kAborted. Thread-safe.
  void Cancel();

  // Returns true if the queue exceeds a quarter of queue_bytes_max. A thread that must not block
  // should then leave writes to another one. Cheap. Must not run concurrently with TakeOver.
  bool FallsBehind() const;

  // Replaces the keyspace's contents by those of `next`'s keyspace, and continues with `next`'s files.
  // It first frees all keys and then calls `load`, which may fill `next`, so the old and the new keys never
  // share the memory. All stripes stay locked meanwhile, and readers wait. No mutation and no Begin may
  // run. A checkpoint that has begun is given up: its Run returns kAborted. At return nothing uses the old
  // files, and `next` and its keyspace may only be destroyed.
  void TakeOver(Checkpointer& next, FunctionRef<void()> load = [] {});

  struct Progress {
    bool running = false;
    uint64_t applied_index = 0;  // of the last complete checkpoint
    uint64_t pages_written = 0;  // by the last or current run
    uint64_t bytes_written = 0;
    int64_t duration_ms = 0;       // of the last complete checkpoint
    uint64_t unsaved_changes = 0;  // growth of Keyspace::changes since then
    int64_t running_ms = -1;       // age of the checkpoint being written; -1: none
  };
  Progress progress() const;  // any thread

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::keyspace
