// Fixed-size files that are overwritten in place, block by block. They are meant for a log whose
// writes must become durable quickly. A file's disk blocks are allocated and written in advance, so
// later writes do not change any file system metadata. Where the file system supports direct I/O, a
// durable write is one pwrite (O_DIRECT with O_DSYNC); elsewhere it is a write and an fdatasync.
#pragma once

#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::storage {

// The unit of all reads and writes. Buffer addresses, offsets and sizes must be multiples of it.
inline constexpr size_t kBlockBytes = 4096;

constexpr uint64_t RoundUpToBlock(uint64_t bytes) {
  return (bytes + kBlockBytes - 1) / kBlockBytes * kBlockBytes;
}

// A buffer whose address and size are multiples of kBlockBytes, as direct I/O requires.
class BlockBuffer {
 public:
  char* data() { return bytes_.get(); }
  const char* data() const { return bytes_.get(); }
  size_t size() const { return size_; }
  // Reallocates the buffer with at least `size` bytes. Keeps the first `kept` bytes; the rest is
  // undefined.
  void Resize(size_t size, size_t kept);

 private:
  struct Free {
    void operator()(char* bytes) const { std::free(bytes); }
  };
  std::unique_ptr<char, Free> bytes_;
  size_t size_ = 0;
};

// Only one thread may write at a time. Sync and Read may run concurrently with a write.
class BlockFile {
 public:
  virtual ~BlockFile() = default;
  virtual uint64_t size() const = 0;
  // If `sync` is set, this write and all earlier ones are durable when the call returns. After an
  // error, all later writes and syncs fail until the file is reopened.
  virtual Status Write(uint64_t offset, std::string_view blocks, bool sync) = 0;
  // Syncs all writes that completed before this call.
  virtual Status Sync() = 0;
  virtual Status Read(uint64_t offset, size_t size, char* out) const = 0;
  // Lets reads use the page cache until the next write. Without this call, they bypass the cache
  // wherever the file system supports direct I/O. Counts as a write for the rule on threads.
  virtual void CacheReads() {}
};

// Thread-safe.
class BlockFolder {
 public:
  enum class Blocks {
    kWritten,   // filled with zeros at creation, so later writes are fast
    kReserved,  // allocated, but not written
  };

  virtual ~BlockFolder() = default;
  virtual Result<std::vector<std::string>> List() const = 0;
  // Makes the names of all files durable.
  virtual Status Sync() = 0;
  // Creates a zero-filled file. Both the file and its name are durable when the call succeeds. If
  // the call fails or the process is killed, it may leave behind a complete file whose name is not
  // durable.
  virtual Result<std::unique_ptr<BlockFile>> Create(const std::string& name, uint64_t size,
                                                    Blocks blocks) = 0;
  virtual Result<std::unique_ptr<BlockFile>> Open(const std::string& name) const = 0;
  // The removal is not durable: the file may reappear after a crash.
  virtual Status Remove(const std::string& name) = 0;
  // Describes how writes become durable, for log messages.
  virtual std::string_view SyncMethod() const = 0;
};

// The folder must exist. `fault_fs` may be null; otherwise it must outlive the folder and its
// files.
Result<std::unique_ptr<BlockFolder>> OpenBlockFolder(const std::string& path,
                                                     FaultInjectionFs* fault_fs);

}  // namespace kiwi::storage
