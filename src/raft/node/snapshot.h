// A snapshot is a stream of opaque chunks from one node's state machine to another's, for a peer
// that needs compacted entries (docs/formats.md, "Checkpoint, snapshot and backup").
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Reads a consistent view of the last durable checkpoint. A reader delays no checkpoint, but keeps
// replaced data on disk, so destroy it soon. Not thread-safe.
class SnapshotReader {
 public:
  virtual ~SnapshotReader() = default;

  // Returns the view's metadata. It may be older than the log's own snapshot, so the message that offers the
  // snapshot must contain this one.
  virtual const SnapshotMeta& meta() const = 0;
  // Returns the id of the stream, which differs for each reader. A receiver can resume only a stream with the same
  // id.
  virtual uint64_t id() const = 0;
  // Returns the approximate size of the stream, to show progress.
  virtual uint64_t estimated_bytes() const = 0;
  // Returns the chunk at `position`, which is 0 or the end of an earlier chunk. A stream is always cut into the
  // same chunks, and an empty one ends it. Returns kInvalidArgument if no chunk begins at `position`.
  virtual Result<std::string> Read(uint64_t position) = 0;
};

// Writes an incoming state beside the current one. Destroying an unfinished stage removes its
// files. After a successful Finish they stay until the next start, because the log may already
// refer to them, unless NotTaken was called. Not thread-safe.
class SnapshotStage {
 public:
  virtual ~SnapshotStage() = default;

  // Checks and writes the next chunk. Returns kInvalidArgument if it is not the chunk at position(), and
  // kCorruption if it is damaged; the caller may then try again. Returns kSerialization if this release does not
  // know the format. After other errors the stage cannot be used.
  virtual Status Write(std::string_view chunk) = 0;
  // Returns the position of the next chunk.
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
  // It takes about as long as a restart but little memory, so call it on a thread that may wait. On an
  // error the snapshot cannot be used, and the current state is unchanged.
  virtual Status Finish() = 0;
  // Returns LogBatch::state_dir for the batch that records the snapshot. It is valid after Finish.
  virtual const std::string& state_dir() const = 0;
  // Call after Finish if the log does not name this stage and never will. Its files are then
  // removed with the stage.
  virtual void NotTaken() {}
};

}  // namespace kiwi::raft
