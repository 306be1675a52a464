// A byte stream in a BlockFile, split into sectors of 512 bytes, the unit that a disk writes
// atomically. Each sector ends with a mark that identifies the stream, and with its own checksum.
// This lets a reader distinguish two cases that a checksum per record could not:
//
//   torn write   every sector is intact, but some are old or belong to another stream
//   damage       a sector fails its checksum
//
// Positions count the stream's bytes from the start of the file, excluding marks and checksums.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "storage/fs/block_folder.h"

namespace kiwi::storage {

inline constexpr size_t kSectorBytes = 512;
// The payload size of a sector. The payload is followed by the stream's mark (u32), and by a
// CRC-32C (u32) that covers both.
inline constexpr size_t kSectorContentBytes = kSectorBytes - 2 * sizeof(uint32_t);
// The number of stream bytes that fit in one block.
inline constexpr size_t kBlockContentBytes = kBlockBytes / kSectorBytes * kSectorContentBytes;

constexpr uint64_t FileOffset(uint64_t position) {
  return position / kSectorContentBytes * kSectorBytes + position % kSectorContentBytes;
}
// ContentBytes returns how many bytes of the stream fit in a file. FileBytes returns the file size
// that a stream needs.
constexpr uint64_t ContentBytes(uint64_t file_bytes) {
  return file_bytes / kSectorBytes * kSectorContentBytes;
}
constexpr uint64_t FileBytes(uint64_t content_bytes) {
  return RoundUpToBlock((content_bytes + kSectorContentBytes - 1) / kSectorContentBytes *
                        kSectorBytes);
}

// Appends to a stream. Written bytes never change, although their block may be rewritten along with
// later bytes.
//
// Any thread may call Sync(), durable() and synced(). All other methods must be called from a
// single thread.
class SectorWriter {
 public:
  // `position` must be the start of a block. Earlier bytes are not touched.
  SectorWriter(std::shared_ptr<BlockFile> file, uint32_t mark, uint64_t position);

  // Reserves memory for `bytes` more bytes.
  void Reserve(uint64_t bytes);
  void Append(std::string_view bytes);
  // Writes all appended but unwritten bytes with a single write call.
  Status Write(bool sync);
  Status Sync();

  uint64_t position() const { return position_; }  // The end of the appended bytes.
  uint64_t pending() const { return position_ - written_.load(std::memory_order_relaxed); }
  // Everything before this position is durable.
  uint64_t durable() const { return durable_.load(std::memory_order_acquire); }
  bool synced() const { return durable() == written_.load(std::memory_order_acquire); }
  uint64_t capacity() const { return ContentBytes(file_->size()); }
  uint64_t memory_bytes() const { return buffer_bytes_.load(std::memory_order_relaxed); }

 private:
  void Resize(uint64_t size, uint64_t kept);
  void NoteDurable(uint64_t position);

  const std::shared_ptr<BlockFile> file_;
  const uint32_t mark_;
  BlockBuffer buffer_;         // begins with the block in which the last write ended
  uint64_t buffer_begin_ = 0;  // file offset of buffer_
  uint64_t position_ = 0;
  std::atomic<uint64_t> written_{0};
  std::atomic<uint64_t> durable_{0};
  std::atomic<uint64_t> buffer_bytes_{0};
};

// Reads a stream. Sectors are cached, so later writes to them may not be seen. Not thread-safe.
class SectorReader {
 public:
  enum class Found {
    kAll,
    kPart,    // some sectors were never written, or belong to another stream
    kDamage,  // a sector is damaged
  };

  // Reads about `window_bytes` of the file at a time.
  SectorReader(std::shared_ptr<const BlockFile> file, uint32_t mark, size_t window_bytes);

  // Replaces *out with the stream's bytes at [position, position + bytes). They are valid only if
  // the result is kAll. Returns an error if the file cannot be read.
  Result<Found> Read(uint64_t position, uint64_t bytes, std::string* out);
  // File offset of the sector that caused the last Read to return kPart or kDamage.
  uint64_t failed_offset() const { return failed_offset_; }
  uint64_t capacity() const { return ContentBytes(file_->size()); }

 private:
  Result<const char*> Sector(uint64_t offset);

  const std::shared_ptr<const BlockFile> file_;
  const uint32_t mark_;
  const size_t window_bytes_;
  BlockBuffer window_;
  uint64_t window_begin_ = 0;
  uint64_t window_end_ = 0;
  uint64_t failed_offset_ = 0;
};

// Reads the file's first block, in which all sectors are copies of each other, and returns the
// content of the first intact sector. Returns an empty string if the block was never written, and
// kCorruption if all its sectors are damaged.
Result<std::string> ReadFirstBlock(const BlockFile& file);

}  // namespace kiwi::storage
