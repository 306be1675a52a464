#include "storage/fs/sectors.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/check.h"
#include "base/hash.h"

namespace kiwi::storage {
namespace {

constexpr size_t kCrcOffset = kSectorBytes - sizeof(uint32_t);
// If a SectorWriter's buffer has grown beyond this size, it is freed after the write.
constexpr size_t kBufferBytesKept = size_t{4} << 20;
constexpr size_t kBufferBytesMin = size_t{64} << 10;

void Seal(char* sector, uint32_t mark) {
  std::memcpy(sector + kSectorContentBytes, &mark, sizeof(mark));
  const uint32_t crc = ExtendCrc32c(0, {sector, kCrcOffset});
  std::memcpy(sector + kCrcOffset, &crc, sizeof(crc));
}

bool IsBlank(const char* sector) {
  return std::all_of(sector, sector + kSectorBytes, [](char c) { return c == 0; });
}

// Returns true if the sector's checksum matches. *mark then holds the mark of its stream.
bool IsIntact(const char* sector, uint32_t* mark) {
  uint32_t crc = 0;
  std::memcpy(mark, sector + kSectorContentBytes, sizeof(*mark));
  std::memcpy(&crc, sector + kCrcOffset, sizeof(crc));
  return crc == ExtendCrc32c(0, {sector, kCrcOffset});
}

}  // namespace

SectorWriter::SectorWriter(std::shared_ptr<BlockFile> file, uint32_t mark, uint64_t position)
    : file_(std::move(file)),
      mark_(mark),
      buffer_begin_(FileOffset(position)),
      position_(position) {
  KIWI_CHECK(buffer_begin_ % kBlockBytes == 0, "a stream begins at a block");
  written_ = durable_ = position;
  Resize(kBufferBytesMin, 0);
}

void SectorWriter::Resize(uint64_t size, uint64_t kept) {
  buffer_.Resize(size, kept);
  buffer_bytes_.store(buffer_.size(), std::memory_order_relaxed);
}

void SectorWriter::Reserve(uint64_t bytes) {
  const uint64_t needed = RoundUpToBlock(FileOffset(position_ + bytes) + 1) - buffer_begin_;
  if (needed <= buffer_.size()) return;
  Resize(std::max(needed, std::min<uint64_t>(2 * buffer_.size(), kBufferBytesKept)),
         FileOffset(position_) - buffer_begin_);
}

void SectorWriter::Append(std::string_view bytes) {
  Reserve(bytes.size());
  while (!bytes.empty()) {
    const size_t room = kSectorContentBytes - position_ % kSectorContentBytes;
    const std::string_view part = bytes.substr(0, room);
    char* const to = buffer_.data() + (FileOffset(position_) - buffer_begin_);
    // GCC would expand a memcpy of this bounded size to `rep movsq`, which is slow to start.
    std::memmove(to, part.data(), part.size());
    // Seal a full sector now, while it is in the processor's cache.
    if (part.size() == room) Seal(to + room - kSectorContentBytes, mark_);
    position_ += part.size();
    bytes.remove_prefix(part.size());
  }
}

Status SectorWriter::Write(bool sync) {
  const uint64_t written = written_.load(std::memory_order_relaxed);
  if (position_ == written) return sync ? Sync() : Status();
  // Pad the last block with zeros, and seal the sector that is not full yet.
  const uint64_t end = FileOffset(position_) - buffer_begin_;
  const uint64_t size = RoundUpToBlock(end);
  std::memset(buffer_.data() + end, 0, size - end);
  if (end % kSectorBytes != 0) Seal(buffer_.data() + (end - end % kSectorBytes), mark_);
  KIWI_RETURN_IF_ERROR(file_->Write(buffer_begin_, {buffer_.data(), size}, sync));
  written_.store(position_, std::memory_order_release);
  if (sync) NoteDurable(position_);

  const uint64_t block = end / kBlockBytes * kBlockBytes;
  if (buffer_.size() > kBufferBytesKept) {
    BlockBuffer large = std::exchange(buffer_, BlockBuffer());
    Resize(kBufferBytesMin, 0);
    std::memcpy(buffer_.data(), large.data() + block, end - block);
  } else if (block > 0) {
    std::memcpy(buffer_.data(), buffer_.data() + block, end - block);
  }
  buffer_begin_ += block;
  return {};
}

Status SectorWriter::Sync() {
  const uint64_t written = written_.load(std::memory_order_acquire);
  if (written == durable()) return {};
  KIWI_RETURN_IF_ERROR(file_->Sync());
  NoteDurable(written);
  return {};
}

void SectorWriter::NoteDurable(uint64_t position) {
  uint64_t known = durable_.load(std::memory_order_relaxed);
  while (known < position &&
         !durable_.compare_exchange_weak(known, position, std::memory_order_release)) {
  }
}

SectorReader::SectorReader(std::shared_ptr<const BlockFile> file, uint32_t mark,
                           size_t window_bytes)
    : file_(std::move(file)), mark_(mark), window_bytes_(RoundUpToBlock(window_bytes)) {}

Result<const char*> SectorReader::Sector(uint64_t offset) {
  if (offset < window_begin_ || offset >= window_end_) {
    const uint64_t begin = offset / kBlockBytes * kBlockBytes;
    const uint64_t end = std::min(begin + window_bytes_, file_->size());
    if (window_.size() < end - begin) window_.Resize(end - begin, 0);
    window_begin_ = window_end_ = 0;
    KIWI_RETURN_IF_ERROR(file_->Read(begin, end - begin, window_.data()));
    window_begin_ = begin;
    window_end_ = end;
  }
  return static_cast<const char*>(window_.data() + (offset - window_begin_));
}

Result<SectorReader::Found> SectorReader::Read(uint64_t position, uint64_t bytes,
                                               std::string* out) {
  out->clear();
  Found found = Found::kAll;
  if (bytes > capacity() || position > capacity() - bytes) {
    failed_offset_ = FileOffset(std::min(position, capacity()));
    return Found::kPart;
  }
  out->reserve(bytes);
  while (bytes > 0) {
    const uint64_t at = position % kSectorContentBytes;
    const uint64_t offset = FileOffset(position) - at;
    KIWI_ASSIGN_OR_RETURN(const char* const sector, Sector(offset));
    uint32_t mark = 0;
    const bool intact = IsIntact(sector, &mark);
    if (!intact && !IsBlank(sector)) {
      failed_offset_ = offset;
      return Found::kDamage;
    }
    if (!intact || mark != mark_) {
      if (found == Found::kAll) failed_offset_ = offset;
      found = Found::kPart;  // Keep scanning: a later sector may be damaged.
    }
    const uint64_t part = std::min<uint64_t>(bytes, kSectorContentBytes - at);
    if (found == Found::kAll) out->append(sector + at, part);
    position += part;
    bytes -= part;
  }
  return found;
}

Result<std::string> ReadFirstBlock(const BlockFile& file) {
  if (file.size() < kBlockBytes) return Status(StatusCode::kCorruption, "the file is cut short");
  BlockBuffer block;
  block.Resize(kBlockBytes, 0);
  KIWI_RETURN_IF_ERROR(file.Read(0, kBlockBytes, block.data()));
  bool blank = false;
  for (size_t at = 0; at < kBlockBytes; at += kSectorBytes) {
    uint32_t mark = 0;
    const char* const sector = block.data() + at;
    if (IsIntact(sector, &mark)) return std::string(sector, kSectorContentBytes);
    blank = blank || IsBlank(sector);
  }
  if (blank) return std::string();
  return Status(StatusCode::kCorruption, "all sectors of the first block are damaged");
}

}  // namespace kiwi::storage
