// The checkpoint file format (docs/formats.md). A file is a sequence of blocks. Each block has a
// checksum that covers its contents, its block number and the file's id. Snapshots and backups use
// the same format.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/object.h"
#include "keyspace/settings.h"
#include "keyspace/write_checksum.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {

// --- the meta block ---

inline constexpr uint8_t kCheckpointFormatVersion = 2;

struct StoredMeta {
  struct StoredDatabase {
    uint64_t keys = 0;
    uint64_t flushed_at = 0;  // See ModifiedCells.
    uint64_t swapped_at = 0;  // The log index of the last large SWAPDB.
    static auto Fields(auto& d) { return std::tie(d.keys, d.flushed_at, d.swapped_at); }
  };

  uint64_t id = 0;  // random; shared by all copies of the checkpoint
  uint64_t applied_index = 0;
  KeyspaceOptions options;
  std::vector<StoredDatabase> databases;  // by logical index
  std::string host;                       // opaque to the keyspace
  ChecksumSample checksum = {};
  bool has_expiring_fields = false;  // A field of some hash has a time to live.

  // The fields that base/fields.h serialises. EncodeMeta writes the id and the settings separately,
  // before these.
  static auto Fields(auto& m) {
    return std::tie(m.applied_index, m.options.hash_seed, m.options.settled, m.databases, m.host,
                    m.checksum, m.has_expiring_fields);
  }
};

std::string EncodeMeta(const StoredMeta& meta);
// Returns kCorruption if `in` is malformed, and kSerialization if its format version or a setting
// is unknown.
Status DecodeMeta(std::string_view in, StoredMeta* meta);

// --- pages ---
//
// A page encodes the objects of one leaf that have inline values. Any other value is stored
// separately, after the head of its object (docs/formats.md).

// An object without its value. `key` points into the decoded input.
struct ObjectHead {
  Object::Shape shape;
  std::string_view key;
};
void AppendObjectHead(const Object& object, std::string* out);
// Returns false if the head is malformed or has an unknown type.
bool TakeObjectHead(std::string_view* in, ObjectHead* head);

// In a kValues block, this marker means that the value is stored inline in its object, not in a
// Body. It follows the object's head and the value's size.
inline constexpr std::string_view kValueInside = "\x01";

// Encodes objects for a kValues block. Reuses its buffers between calls.
class ValueEncoder {
 public:
  // `database` is absent in a row of the cold store.
  void Append(std::optional<uint32_t> database, const Object& object, std::string* out);

 private:
  std::string head_;
  std::string body_;
};

struct PageHead {
  uint32_t database = 0;    // index among the checkpoint's databases
  uint16_t slot = 0;        // below kSlotCount
  uint64_t first_hash = 0;  // start of the leaf's hash range
  int depth = 0;
  uint64_t count = 0;  // number of objects
};
// Appends a page that holds those of `objects` whose values are inline and resident. Appends
// nothing if there are none.
void AppendPage(PageHead head, std::span<const Object* const> objects, std::string* out);
// Consumes one page. Calls `begin` with its head, then `visit` for each object, with views into the
// input. An object with a malformed value goes to `malformed_value` instead. Returns kCorruption,
// or the first error of a callback.
Status TakePage(std::string_view* in, FunctionRef<Status(const PageHead&)> begin,
                FunctionRef<Status(const ObjectHead&, std::string_view value)> visit,
                FunctionRef<Status(const ObjectHead&)> malformed_value);

// --- blocks and files ---

inline constexpr char kCheckpointName[] = "checkpoint";
inline constexpr char kUnfinishedName[] = "checkpoint.new";

enum class BlockKind : uint8_t {
  kMeta = 'M',        // exactly one; the first block
  kCells = 'C',       // ModifiedCells (modified_cells.h)
  kChanges = 'W',     // RecentChanges (watch.h)
  kMetadata = 'R',    // metadata.h
  kPages = 'P',       // see AppendPage
  kValues = 'V',      // values that are not in a page, each after its object's head
  kLargeValue = 'L',  // one large value, spanning several blocks
  kScripts = 'S',     // scripts.h; omitted if there are no scripts
  kUpload = 'U',      // one upload (uploads.h), spanning several blocks
  kEnd = 'E',         // exactly one; the last block
};

struct BlockHeader {
  static constexpr size_t kBytes = 24;
  static constexpr uint8_t kCompressed = 1;  // by LZ4
  static constexpr uint8_t kContinues = 2;   // continues the last block of this kind

  BlockKind kind = BlockKind::kEnd;
  uint8_t flags = 0;
  uint32_t number = 0;          // position in the file, counted from 0
  uint32_t stored_bytes = 0;    // size of the data after the header
  uint32_t contents_bytes = 0;  // uncompressed
  uint64_t checksum = 0;        // covers the header, the stored bytes and the file's id
};

// Writes the blocks of a checkpoint file. Not thread-safe.
class BlockWriter {
 public:
  // Maximum size of a block's contents, before compression.
  static constexpr size_t kBlockBytes = 128 << 10;

  BlockWriter(std::unique_ptr<storage::FileWriter> file, uint64_t id)
      : file_(std::move(file)), id_(id) {}

  // Appends `contents` in as many blocks as needed. If `continues` is true, the new blocks are
  // marked as a continuation of the previous block of this kind.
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
  std::map<BlockKind, int> blocks_to_skip_;  // blocks left to store uncompressed, by kind
};

// An open, complete checkpoint file. It stays readable even after a newer checkpoint has replaced
// it. Thread-safe.
class CheckpointFile {
 public:
  // Returns kNotFound if the file does not exist.
  static Result<std::unique_ptr<CheckpointFile>> Open(const storage::Files& files,
                                                      const std::string& name = kCheckpointName);

  const StoredMeta& meta() const { return meta_; }
  uint64_t id() const { return meta_.id; }
  uint64_t bytes() const { return file_->size(); }
  // See FileReader::stored.
  const storage::FileReader& stored() const { return file_->stored(); }

  // Returns whole blocks in their stored form, starting at `position`: as many as fit into
  // bytes_max, but at least one. Returns an empty string at the end of the file, and
  // kInvalidArgument if no block starts at `position`.
  Result<std::string> Read(uint64_t position, size_t bytes_max) const;

  // The file positions of a block and of its continuation blocks.
  struct Run {
    BlockKind kind;
    std::vector<uint64_t> blocks;
  };
  // Returns all runs between the meta block and the end block, or kCorruption if the file is
  // incomplete.
  Result<std::vector<Run>> Runs() const;
  Status ReadContents(uint64_t position, std::string* contents) const;
  // Returns the contents of all blocks of the run.
  Result<std::string> ReadAll(const Run& run) const;

 private:
  explicit CheckpointFile(std::unique_ptr<storage::FileReader> file) : file_(std::move(file)) {}
  Status AppendContents(uint64_t position, std::string* contents) const;
  Result<BlockHeader> ReadHeader(uint64_t position) const;
  Status ReadExactly(uint64_t position, size_t size, char* out) const;

  const std::unique_ptr<storage::FileReader> file_;
  StoredMeta meta_;
};

// Stores a checkpoint that arrives block by block, such as a snapshot from the leader. Not
// thread-safe.
class CheckpointCopy {
 public:
  explicit CheckpointCopy(storage::Files* files) : files_(*files) {}
  ~CheckpointCopy();  // Removes an unfinished copy.

  // Appends blocks to the copy. Returns kInvalidArgument if they are out of order, and kCorruption
  // if they are damaged or belong to another checkpoint; in both cases the copy is unchanged.
  // Returns kSerialization for an unknown format.
  Status Write(std::string_view blocks);
  // Durably installs the finished copy as the current checkpoint.
  Status Finish();

  uint64_t position() const { return position_; }
  const StoredMeta& meta() const { return meta_; }
  bool complete() const { return complete_; }

 private:
  storage::Files& files_;
  std::unique_ptr<storage::FileWriter> file_;
  StoredMeta meta_;
  uint64_t position_ = 0;
  uint32_t number_ = 0;  // number of the next block
  bool complete_ = false;
  bool finished_ = false;
};

}  // namespace kiwi::keyspace
