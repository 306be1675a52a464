// The format of checkpoints (docs/formats.md): a file of blocks, each of which checks itself and tells
// which block of which file it is. The same bytes are a snapshot on its way to another node, and a
// backup.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "keyspace/meta.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {

inline constexpr char kCheckpointName[] = "checkpoint";
inline constexpr char kUnfinishedName[] = "checkpoint.new";

enum class BlockKind : uint8_t {
  kMeta = 'M',        // the first, and one alone
  kCells = 'C',       // modified_cells.h, of one stripe after the other
  kRecords = 'R',     // records.h
  kPages = 'P',       // page.h
  kValues = 'V',      // values that are not in a page, each behind its object's head
  kLargeValue = 'L',  // one of them, which takes several blocks
  kScripts = 'S',     // scripts.h; missing if there are none
  kUpload = 'U',      // one of uploads.h, which takes several blocks
  kEnd = 'E',         // the last
};

struct BlockHeader {
  static constexpr size_t kBytes = 24;
  static constexpr uint8_t kCompressed = 1;  // by LZ4
  static constexpr uint8_t kContinues = 2;   // what the last block of this kind began

  BlockKind kind = BlockKind::kEnd;
  uint8_t flags = 0;
  uint32_t number = 0;          // in its file, from 0
  uint32_t stored_bytes = 0;    // behind the header
  uint32_t contents_bytes = 0;  // uncompressed
  uint64_t checksum = 0;        // of all this, the stored bytes and the file's id
};

// Writes a checkpoint. One thread at a time.
class BlockWriter {
 public:
  // The most contents in one block.
  static constexpr size_t kBlockBytes = 128 << 10;

  BlockWriter(std::unique_ptr<storage::FileWriter> file, uint64_t id)
      : file_(std::move(file)), id_(id) {}

  // Appends as many blocks as the contents need. continues: the contents continue the last block of this kind.
  Status Append(BlockKind kind, std::string_view contents, bool continues = false);
  Status Sync() { return file_->Sync(); }
  Status SyncPart() { return file_->SyncPart(); }
  uint64_t bytes() const { return bytes_; }

 private:
  Status AppendBlock(BlockKind kind, std::string_view contents, bool continues);
  std::optional<std::string_view> Compress(BlockKind kind, std::string_view contents);

  const std::unique_ptr<storage::FileWriter> file_;
  const uint64_t id_;
  uint32_t number_ = 0;
  uint64_t bytes_ = 0;
  std::string compressed_;
  std::map<BlockKind, int> blocks_to_skip_;  // This many are not compressed.
};

// A complete checkpoint, to be read. Thread-safe. Stays what it is when another takes its place.
class CheckpointFile {
 public:
  // kNotFound: there is none.
  static Result<std::unique_ptr<CheckpointFile>> Open(const storage::Files& files,
                                                      const std::string& name = kCheckpointName);

  const StoredMeta& meta() const { return meta_; }
  uint64_t id() const { return meta_.id; }
  uint64_t bytes() const { return file_->size(); }
  // See FileReader::stored.
  const storage::FileReader& stored() const { return file_->stored(); }

  // Whole blocks, as they are stored, from the one that begins at `position` on: as many as fit into
  // bytes_max, but one at least. Empty behind the last. kInvalidArgument: no block begins there.
  Result<std::string> Read(uint64_t position, size_t bytes_max) const;

  // Blocks that belong together, by their positions.
  struct Run {
    BlockKind kind;
    std::vector<uint64_t> blocks;
  };
  // All runs between the meta and the end. kCorruption: the file is not whole.
  Result<std::vector<Run>> Runs() const;
  Status ReadContents(uint64_t position, std::string* contents) const;
  // Returns the contents of all blocks of the run.
  Result<std::string> ReadAll(const Run& run) const;

 private:
  explicit CheckpointFile(std::unique_ptr<storage::FileReader> file) : file_(std::move(file)) {}
  Result<BlockHeader> ReadHeader(uint64_t position) const;
  Status ReadExactly(uint64_t position, size_t size, char* out) const;

  const std::unique_ptr<storage::FileReader> file_;
  StoredMeta meta_;
};

// A checkpoint that comes from elsewhere. One thread at a time.
class CheckpointCopy {
 public:
  explicit CheckpointCopy(storage::Files* files) : files_(*files) {}
  ~CheckpointCopy();  // removes what is not finished

  // Writes some of the next blocks. kInvalidArgument: these are not the next ones. kCorruption: they are damaged, or
  // belong to another checkpoint. Both errors change nothing. kSerialization: this release does not know the format.
  Status Write(std::string_view blocks);
  // All blocks came: makes it the checkpoint, durably.
  Status Finish();

  uint64_t position() const { return position_; }
  const StoredMeta& meta() const { return meta_; }
  bool complete() const { return complete_; }

 private:
  storage::Files& files_;
  std::unique_ptr<storage::FileWriter> file_;
  StoredMeta meta_;
  uint64_t position_ = 0;
  uint32_t number_ = 0;  // of the next block
  bool complete_ = false;
  bool finished_ = false;
};

}  // namespace kiwi::keyspace
