#include "storage/fs/block_folder.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <utility>

#include "base/check.h"
#include "base/mutex.h"
#include "storage/fs/file_faults.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {
namespace {

// Suffix of files that are being created.
constexpr char kUnfinished[] = ".new";
// A new file is zeroed and synced in pieces of this size, so that it delays the log's own writes
// only briefly.
constexpr size_t kFillBytes = size_t{1} << 20;

Status RefusedAfterError(const std::string& path) {
  return {StatusCode::kIo, path + ": an earlier write or sync of this file failed"};
}

bool WriteBlocks(int fd, uint64_t offset, std::string_view blocks) {
  while (!blocks.empty()) {
    const ssize_t n = pwrite(fd, blocks.data(), blocks.size(), static_cast<off_t>(offset));
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return false;
    blocks.remove_prefix(static_cast<size_t>(n));
    offset += static_cast<uint64_t>(n);
  }
  return true;
}

// --- real files ---

class SystemBlockFile final : public BlockFile {
 public:
  SystemBlockFile(std::string path, bool direct)
      : path_(std::move(path)), folder_(ParentPath(path_)), direct_(direct) {}

  // If a direct read has found damage, cached pages must not hide it from the next start.
  ~SystemBlockFile() override {
    if (direct_ && !caches_reads_) (void)posix_fadvise(direct_fd_.get(), 0, 0, POSIX_FADV_DONTNEED);
  }

  Status Open() {
    const int fd = open(path_.c_str(), O_RDWR | O_CLOEXEC | (direct_ ? O_DIRECT | O_DSYNC : 0));
    (direct_ ? direct_fd_ : cached_fd_).Reset(fd);
    if (fd < 0) return FileError("open", path_);
    const off_t end = lseek(fd, 0, SEEK_END);
    if (end < 0) return FileError("seek in", path_);
    size_ = static_cast<uint64_t>(end) / kBlockBytes * kBlockBytes;
    return {};
  }

  uint64_t size() const override { return size_; }

  Status Write(uint64_t offset, std::string_view blocks, bool sync) override {
    if (failed_.load(std::memory_order_acquire)) return RefusedAfterError(path_);
    if (caches_reads_) StopCaching();
    const bool all_synced =
        cached_writes_.load(std::memory_order_relaxed) == synced_.load(std::memory_order_acquire);
    if (sync && direct_ && all_synced) {
      KIWI_RETURN_IF_ERROR(Note(InjectIntoSync(path_)));
      return WriteBlocks(direct_fd_.get(), offset, blocks) ? Confirm() : FailWrite();
    }
    if (cached_fd_.get() < 0) cached_fd_.Reset(open(path_.c_str(), O_RDWR | O_CLOEXEC));
    if (cached_fd_.get() < 0 || !WriteBlocks(cached_fd_.get(), offset, blocks)) return FailWrite();
    cached_writes_.fetch_add(1, std::memory_order_release);
    if (sync) return Sync();
    WriteBehind(offset, offset + blocks.size());
    return {};
  }

  // Syncs are serialized, because the kernel reports a write failure to only one fdatasync call. A
  // concurrent call would appear to succeed.
  Status Sync() override {
    MutexLock lock(sync_mu_);
    if (failed_.load(std::memory_order_acquire)) return RefusedAfterError(path_);
    const uint64_t writes = cached_writes_.load(std::memory_order_acquire);
    if (writes == synced_.load(std::memory_order_relaxed)) return {};
    KIWI_RETURN_IF_ERROR(Note(SyncData(cached_fd_.get(), path_)));
    KIWI_RETURN_IF_ERROR(Confirm());
    synced_.store(writes, std::memory_order_release);
    return {};
  }

  Status Read(uint64_t offset, size_t size, char* out) const override {
    InjectIntoRead(path_);
    const int fd = (direct_ ? direct_fd_ : cached_fd_).get();
    while (size > 0) {
      const ssize_t n = pread(fd, out, size, static_cast<off_t>(offset));
      if (n < 0 && errno == EINTR) continue;
      if (n < 0) return ReadError(path_);
      if (n == 0) return {StatusCode::kCorruption, path_ + " is shorter than when it was opened"};
      out += n;
      offset += static_cast<uint64_t>(n);
      size -= static_cast<size_t>(n);
    }
    return {};
  }

  void CacheReads() override { caches_reads_ = direct_ && SetDirect(false); }

 private:
  bool SetDirect(bool on) const { return fcntl(direct_fd_.get(), F_SETFL, on ? O_DIRECT : 0) == 0; }

  // Drops the cached pages at once, or each direct write would have to evict some. Errors cost only
  // speed, because the descriptor keeps its O_DSYNC.
  void StopCaching() {
    caches_reads_ = false;
    (void)SetDirect(true);
    (void)posix_fadvise(direct_fd_.get(), 0, 0, POSIX_FADV_DONTNEED);
  }

  // Makes all later writes and syncs fail if `status` is an error.
  Status Note(Status status) {
    if (!status.ok()) failed_.store(true, std::memory_order_release);
    return status;
  }
  Status FailWrite() { return Note(FileError("write", path_)); }

  // Uses ConfirmSync to verify that a sync really made the data durable. This is needed because the
  // first write to a reserved block changes metadata, and so depends on the file system's journal.
  Status Confirm() { return Note(ConfirmSync(folder_)); }

  // Starts writeback early, so that the next sync has little left to do.
  void WriteBehind(uint64_t offset, uint64_t end) {
    begun_ = std::min(begun_, offset);  // Move back if the file is being rewritten from its start.
    if (end - begun_ < kWriteBehindBytes) return;
    const auto begin = static_cast<off_t>(begun_);
    (void)sync_file_range(cached_fd_.get(), begin, static_cast<off_t>(end) - begin,
                          SYNC_FILE_RANGE_WRITE);
    begun_ = end;
  }

  static constexpr uint64_t kWriteBehindBytes = 1 << 20;

  const std::string path_;
  const std::string folder_;
  const bool direct_;
  Descriptor direct_fd_;
  // Buffered descriptor, for unsynced writes and for file systems without direct I/O. Opened on
  // first use, before cached_writes_ is incremented.
  Descriptor cached_fd_;
  uint64_t size_ = 0;
  uint64_t begun_ = 0;         // Writeback has been started up to here. Writer thread only.
  bool caches_reads_ = false;  // direct_fd_ lacks O_DIRECT for now. Writer thread only.
  std::atomic<bool> failed_{false};
  std::atomic<uint64_t> cached_writes_{0};
  // How many of the writes counted in cached_writes_ are durable.
  std::atomic<uint64_t> synced_{0};
  Mutex sync_mu_;
};

// A block file that is being created. The destructor removes it unless Rename has succeeded.
class UnfinishedFile {
 public:
  explicit UnfinishedFile(const std::string& path)
      : path_(path), fd_(open(path.c_str(), O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0644)) {}
  ~UnfinishedFile() {
    if (fd_ >= 0) close(fd_);
    if (fd_ >= 0 && !finished_) unlink(path_.c_str());
  }
  UnfinishedFile(const UnfinishedFile&) = delete;
  UnfinishedFile& operator=(const UnfinishedFile&) = delete;

  Status Fill(uint64_t size, BlockFolder::Blocks blocks) {
    if (fd_ < 0) return FileError("create", path_);
    KIWI_RETURN_IF_ERROR(InjectIntoGrowth(path_, size));
    if (blocks == BlockFolder::Blocks::kReserved) {
      errno = posix_fallocate(fd_, 0, static_cast<off_t>(size));
      return errno == 0 ? SyncFile(fd_, path_) : FileError("reserve space for", path_);
    }
    const std::string zeros(std::min<uint64_t>(size, kFillBytes), '\0');
    for (uint64_t done = 0; done < size;) {
      const uint64_t part = std::min<uint64_t>(size - done, zeros.size());
      if (!WriteBlocks(fd_, done, std::string_view(zeros).substr(0, part)))
        return FileError("write", path_);
      KIWI_RETURN_IF_ERROR(SyncData(fd_, path_));
      done += part;
    }
    return SyncFile(fd_, path_);
  }
  Status Rename(const std::string& to) {
    if (std::rename(path_.c_str(), to.c_str()) != 0) return FileError("rename", path_);
    finished_ = true;
    return {};
  }

 private:
  const std::string path_;
  const int fd_;
  bool finished_ = false;
};

// Probes for O_DIRECT with a real write, because some file systems accept the flag and then refuse
// the write.
bool TakesDirectWrites(const std::string& folder) {
  const std::string path = folder + "/direct" + kUnfinished;
  const int fd =
      open(path.c_str(), O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC | O_DIRECT | O_DSYNC, 0644);
  if (fd < 0) return false;
  BlockBuffer block;
  block.Resize(kBlockBytes, 0);
  std::memset(block.data(), 0, kBlockBytes);
  const bool written = WriteBlocks(fd, 0, {block.data(), kBlockBytes});
  const bool full = !written && (errno == ENOSPC || errno == EDQUOT);
  close(fd);
  unlink(path.c_str());
  return written || full;
}

class SystemBlockFolder final : public BlockFolder {
 public:
  explicit SystemBlockFolder(std::string path)
      : path_(std::move(path)), direct_(TakesDirectWrites(path_)) {}

  Result<std::vector<std::string>> List() const override { return ListDirectory(path_); }
  Result<std::unique_ptr<BlockFile>> Create(const std::string& name, uint64_t size,
                                            Blocks blocks) override {
    {
      UnfinishedFile file(Path(name) + kUnfinished);
      KIWI_RETURN_IF_ERROR(file.Fill(size, blocks));
      KIWI_RETURN_IF_ERROR(file.Rename(Path(name)));
    }
    KIWI_RETURN_IF_ERROR(Sync());
    return Open(name);
  }
  Status Sync() override { return SyncDirectory(path_); }
  Result<std::unique_ptr<BlockFile>> Open(const std::string& name) const override {
    auto file = std::make_unique<SystemBlockFile>(Path(name), direct_);
    KIWI_RETURN_IF_ERROR(file->Open());
    return std::unique_ptr<BlockFile>(std::move(file));
  }
  Status Remove(const std::string& name) override {
    const bool gone = unlink(Path(name).c_str()) == 0 || errno == ENOENT;
    return gone ? Status() : FileError("remove", Path(name));
  }
  std::string_view SyncMethod() const override {
    return direct_ ? "O_DIRECT with O_DSYNC" : "fdatasync";
  }

 private:
  std::string Path(const std::string& name) const { return path_ + "/" + name; }
  const std::string path_;
  const bool direct_;
};

// --- files of a FaultInjectionFs ---

class FaultBlockFile final : public BlockFile {
 public:
  FaultBlockFile(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle, uint64_t size)
      : fault_fs_(*fault_fs), handle_(std::move(handle)), size_(size / kBlockBytes * kBlockBytes) {}

  uint64_t size() const override { return size_; }
  Status Write(uint64_t offset, std::string_view blocks, bool sync) override {
    if (failed_.load()) return RefusedAfterError(handle_.path);
    KIWI_RETURN_IF_ERROR(Note(fault_fs_.Overwrite(handle_, offset, blocks)));
    return sync ? Sync() : Status();
  }
  Status Sync() override {
    MutexLock lock(sync_mu_);
    return failed_.load() ? RefusedAfterError(handle_.path) : Note(fault_fs_.Sync(handle_));
  }
  Status Read(uint64_t offset, size_t size, char* out) const override {
    KIWI_ASSIGN_OR_RETURN(const size_t read, fault_fs_.Read(handle_, offset, size, out));
    if (read == size) return {};
    return {StatusCode::kCorruption, handle_.path + " is shorter than when it was opened"};
  }

 private:
  Status Note(Status status) {
    if (!status.ok()) failed_.store(true);
    return status;
  }

  FaultInjectionFs& fault_fs_;
  const FaultInjectionFs::Handle handle_;
  const uint64_t size_;
  std::atomic<bool> failed_{false};
  Mutex sync_mu_;  // Serializes Sync, so that a concurrent caller cannot miss a sync failure.
};

class FaultBlockFolder final : public BlockFolder {
 public:
  FaultBlockFolder(std::string path, FaultInjectionFs* fault_fs)
      : path_(std::move(path)), fault_fs_(*fault_fs), session_(fault_fs->session()) {}

  Result<std::vector<std::string>> List() const override { return fault_fs_.List(session_, path_); }
  Result<std::unique_ptr<BlockFile>> Create(const std::string& name, uint64_t size,
                                            Blocks /*blocks*/) override {
    const std::string unfinished = Path(name) + kUnfinished;
    if (const Status status = Fill(unfinished, size); !status.ok()) {
      (void)fault_fs_.Remove(session_, unfinished);
      return status;
    }
    KIWI_RETURN_IF_ERROR(fault_fs_.Rename(session_, unfinished, Path(name)));
    KIWI_RETURN_IF_ERROR(Sync());
    return Open(name);
  }
  Status Sync() override { return fault_fs_.SyncDirectory(session_, path_); }
  Result<std::unique_ptr<BlockFile>> Open(const std::string& name) const override {
    KIWI_ASSIGN_OR_RETURN(FaultInjectionFs::Handle handle, fault_fs_.Open(session_, Path(name)));
    KIWI_ASSIGN_OR_RETURN(const uint64_t size, fault_fs_.Size(handle));
    return std::unique_ptr<BlockFile>(
        std::make_unique<FaultBlockFile>(&fault_fs_, std::move(handle), size));
  }
  Status Remove(const std::string& name) override {
    const Status status = fault_fs_.Remove(session_, Path(name));
    return status.code() == StatusCode::kNotFound ? Status() : status;
  }
  std::string_view SyncMethod() const override { return "the file layer for tests"; }

 private:
  std::string Path(const std::string& name) const { return path_ + "/" + name; }
  Status Fill(const std::string& path, uint64_t size) {
    KIWI_ASSIGN_OR_RETURN(const FaultInjectionFs::Handle file, fault_fs_.Create(session_, path));
    const std::string zeros(kBlockBytes, '\0');
    for (uint64_t done = 0; done < size; done += zeros.size())
      KIWI_RETURN_IF_ERROR(fault_fs_.Append(file, std::string_view(zeros).substr(0, size - done)));
    return fault_fs_.Sync(file);
  }
  const std::string path_;
  FaultInjectionFs& fault_fs_;
  const uint64_t session_;
};

}  // namespace

void BlockBuffer::Resize(size_t size, size_t kept) {
  size = std::max<size_t>(RoundUpToBlock(size), kBlockBytes);
  std::unique_ptr<char, Free> bytes(static_cast<char*>(std::aligned_alloc(kBlockBytes, size)));
  KIWI_CHECK(bytes != nullptr, "out of memory");
  if (kept > 0) std::memcpy(bytes.get(), bytes_.get(), std::min(kept, size));
  bytes_ = std::move(bytes);
  size_ = size;
}

Result<std::unique_ptr<BlockFolder>> OpenBlockFolder(const std::string& path,
                                                     FaultInjectionFs* fault_fs) {
  if (!IsDirectory(path)) return Status(StatusCode::kIo, path + " is not a folder");
  if (fault_fs != nullptr) {
    return std::unique_ptr<BlockFolder>(std::make_unique<FaultBlockFolder>(path, fault_fs));
  }
  return std::unique_ptr<BlockFolder>(std::make_unique<SystemBlockFolder>(path));
}

}  // namespace kiwi::storage
