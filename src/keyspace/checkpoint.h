// Keeps the keyspace on the disk. A checkpoint is a file that holds the state at one applied index. It is
// begun between two entries and written by a background thread while the applier goes on; it takes the
// place of the one before as a whole.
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
  size_t written_together_bytes = 256 << 10;  // about, of the leaves that the writer passes
  // The applier that finds this much waiting writes it by itself.
  size_t queue_bytes_max = 64 << 20;
};

// A running checkpoint calls this after each portion, with the bytes that it has saved before compression, and pauses
// for the returned nanoseconds. During a pause it still writes what the applier has saved.
using CheckpointPace = std::function<int64_t(uint64_t saved_bytes)>;

class Checkpointer {
 public:
  // Both outlive it; the files, until others take their place.
  Checkpointer(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options = {});
  ~Checkpointer();

  // Once, before anything else, into an empty keyspace: loads the checkpoint (a meta with applied_index 0
  // when there is none) with its seed and settings. Uses up to `threads` threads.
  Result<CheckpointMeta> Load(int threads);

  // Freezes the state. All stripes held exclusively by the caller; takes some microseconds a database.
  // One checkpoint at a time.
  void Begin(CheckpointMeta meta);
  // Writes the state that Begin froze; takes stripe locks (shared) by itself, some tens of microseconds at
  // a time; durable at return. After an error (disk full) the checkpoint before counts. Without
  // `pace`, it never pauses.
  Status Run(const CheckpointPace& pace = {});

  // Loads the last complete checkpoint again and puts it in the place of what is in memory, as a restart
  // would. kBusy: the two differ, or another checkpoint has begun; nothing was done. For tests.
  Status Reload(int threads);

  // Any thread. A Run that is going on ends soon, with kAborted; so does every later one.
  void Cancel();

  // So much of what changes waits to be written (a quarter of queue_bytes_max) that who must not wait
  // for a disk had better leave changes to another thread. Costs next to nothing. Not beside
  // TakeOver.
  bool FallsBehind() const;

  // Replaces the keyspace's contents by those of `next`'s keyspace, and continues with `next`'s files.
  // It first frees all keys and then calls `load`, which may fill `next`, so the old and the new keys never
  // share the memory. All stripes stay locked meanwhile, and readers wait. No mutation and no Begin may
  // run. A checkpoint that has begun is given up: its Run returns kAborted. At return nothing uses the old
  // files, and `next` and its keyspace may only be destroyed.
  void TakeOver(Checkpointer& next, FunctionRef<void()> load = [] {});

  struct Progress {
    bool running = false;
    uint64_t applied_index = 0;  // of the last complete one
    uint64_t pages_written = 0;  // by the last or current run
    uint64_t bytes_written = 0;
    int64_t duration_ms = 0;       // of the last complete one
    uint64_t unsaved_changes = 0;  // Keyspace::changes since then
  };
  Progress progress() const;  // any thread

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::keyspace
