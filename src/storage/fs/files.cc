#include "storage/fs/files.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <functional>
#include <map>
#include <optional>
#include <span>
#include <utility>

#include "base/memory_usage.h"
#include "base/mutex.h"
#include "storage/fs/file_faults.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {
namespace {

// --- real files ---

// Deletes a large file gradually: holds it open across the unlink, and then frees its blocks in
// steps. Otherwise the file system would free them all at once, which for a gigabyte stalls every
// sync on the disk for up to 0.3 s. A step of 2 MB takes 0.5 ms.
class GradualUnlink {
 public:
  explicit GradualUnlink(const std::string& path) : fd_(open(path.c_str(), O_RDWR | O_CLOEXEC)) {}

  void Free() {
    struct stat stat{};
    if (fd_.get() < 0 || fstat(fd_.get(), &stat) != 0 || stat.st_nlink != 0) return;
    // Do not truncate the file if a reader still has it open. The kernel frees its blocks when that
    // reader closes it.
    if (TryLockFile(fd_.get(), LockMode::kExclusive) != 0) return;
    const off_t step = std::max<off_t>(kStepBytes, stat.st_size / kStepsMax);
    for (off_t size = stat.st_size; size > step;) {
      size -= step;
      if (ftruncate(fd_.get(), size) != 0 || fsync(fd_.get()) != 0) return;
    }
  }

 private:
  static constexpr off_t kStepBytes = 2 << 20;
  static constexpr off_t kStepsMax = 1000;  // bounded, because each step does an fsync
  const Descriptor fd_;
};

class SystemWriter final : public FileWriter {
 public:
  explicit SystemWriter(std::string path)
      : path_(std::move(path)),
        fd_(open(path_.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644)) {}
  bool opened() const { return fd_.get() >= 0; }

  Status Append(std::string_view bytes) override {
    KIWI_RETURN_IF_ERROR(InjectIntoGrowth(path_, bytes.size()));
    written_ += std::ssize(bytes);
    return WriteAll(fd_.get(), bytes, path_);
  }
  // Remembers the first failure: the kernel reports it only once, so a later sync could succeed
  // although data are lost.
  Status Sync() override {
    if (failure_.ok()) failure_ = SyncData(fd_.get(), path_);
    if (failure_.ok()) synced_ = written_;
    return failure_;
  }
  Status SyncPart() override { return written_ - synced_ < kUnsyncedMax ? failure_ : Sync(); }

 private:
  static constexpr off_t kUnsyncedMax = 2 << 20;

  const std::string path_;
  const Descriptor fd_;
  off_t written_ = 0;
  off_t synced_ = 0;  // durable part of written_
  Status failure_;    // first failed sync
};

// Fills `out`, unless the file ends first. Returns the number of bytes read.
Result<size_t> ReadAtOffset(int fd, uint64_t offset, std::span<char> out, const std::string& path) {
  InjectIntoRead(path);
  size_t done = 0;
  while (done < out.size()) {
    const ssize_t n =
        pread(fd, out.data() + done, out.size() - done, static_cast<off_t>(offset + done));
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return ReadError(path);
    if (n == 0) break;
    done += static_cast<size_t>(n);
  }
  return done;
}

class SystemReader final : public FileReader {
 public:
  explicit SystemReader(std::string path)
      : path_(std::move(path)), fd_(open(path_.c_str(), O_RDONLY | O_CLOEXEC)) {
    if (fd_.get() >= 0)
      size_ = static_cast<uint64_t>(std::max<off_t>(0, lseek(fd_.get(), 0, SEEK_END)));
  }
  // Takes a shared lock, which keeps GradualUnlink from truncating the file. Returns false if the
  // truncation has already begun.
  bool Lock() const { return TryLockFile(fd_.get(), LockMode::kShared) != EAGAIN; }
  bool opened() const { return fd_.get() >= 0; }

  uint64_t size() const override { return size_; }
  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    return ReadAtOffset(fd_.get(), offset, {out, size}, path_);
  }

 private:
  const std::string path_;
  const Descriptor fd_;
  uint64_t size_ = 0;
};

class SystemFiles final : public Files {
 public:
  explicit SystemFiles(std::string directory) : directory_(std::move(directory)) {}

  Result<std::unique_ptr<FileWriter>> Create(const std::string& name) override {
    auto writer = std::make_unique<SystemWriter>(Path(name));
    if (!writer->opened()) return FileError("create", Path(name));
    return std::unique_ptr<FileWriter>(std::move(writer));
  }
  Result<std::unique_ptr<FileReader>> Open(const std::string& name) const override {
    for (;;) {
      auto reader = std::make_unique<SystemReader>(Path(name));
      if (!reader->opened()) return FileError("open", Path(name));
      if (reader->Lock()) return std::unique_ptr<FileReader>(std::move(reader));
    }
  }
  Status Replace(const std::string& from, const std::string& to) override {
    GradualUnlink old(Path(to));
    KIWI_RETURN_IF_ERROR(RenameOver(Path(from), Path(to)));
    KIWI_RETURN_IF_ERROR(SyncDirectory(directory_));
    old.Free();
    return {};
  }
  Status Remove(const std::string& name) override {
    GradualUnlink old(Path(name));
    if (unlink(Path(name).c_str()) != 0 && errno != ENOENT) return FileError("remove", Path(name));
    old.Free();
    return {};
  }
  void DropCache(const std::string& name) override {
    const Descriptor fd(open(Path(name).c_str(), O_RDONLY | O_CLOEXEC));
    if (fd.get() >= 0) (void)posix_fadvise(fd.get(), 0, 0, POSIX_FADV_DONTNEED);
  }

 private:
  std::string Path(const std::string& name) const { return directory_ + "/" + name; }
  const std::string directory_;
};

// --- files of a FaultInjectionFs ---

class FaultFile final : public FileWriter, public FileReader {
 public:
  FaultFile(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle, uint64_t size)
      : fault_fs_(*fault_fs), handle_(std::move(handle)), size_(size) {}

  Status Append(std::string_view bytes) override { return fault_fs_.Append(handle_, bytes); }
  Status Sync() override { return fault_fs_.Sync(handle_); }
  uint64_t size() const override { return size_; }
  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    return fault_fs_.Read(handle_, offset, size, out);
  }

 private:
  FaultInjectionFs& fault_fs_;
  const FaultInjectionFs::Handle handle_;
  const uint64_t size_;
};

class FaultFiles final : public Files {
 public:
  FaultFiles(std::string directory, FaultInjectionFs* fault_fs)
      : directory_(std::move(directory)), fault_fs_(*fault_fs), session_(fault_fs->session()) {}

  Result<std::unique_ptr<FileWriter>> Create(const std::string& name) override {
    KIWI_ASSIGN_OR_RETURN(FaultInjectionFs::Handle handle, fault_fs_.Create(session_, Path(name)));
    return std::unique_ptr<FileWriter>(
        std::make_unique<FaultFile>(&fault_fs_, std::move(handle), 0));
  }
  Result<std::unique_ptr<FileReader>> Open(const std::string& name) const override {
    KIWI_ASSIGN_OR_RETURN(FaultInjectionFs::Handle handle, fault_fs_.Open(session_, Path(name)));
    KIWI_ASSIGN_OR_RETURN(const uint64_t size, fault_fs_.Size(handle));
    return std::unique_ptr<FileReader>(
        std::make_unique<FaultFile>(&fault_fs_, std::move(handle), size));
  }
  Status Replace(const std::string& from, const std::string& to) override {
    KIWI_RETURN_IF_ERROR(fault_fs_.Rename(session_, Path(from), Path(to)));
    return fault_fs_.SyncDirectory(session_, directory_);
  }
  Status Remove(const std::string& name) override {
    const Status status = fault_fs_.Remove(session_, Path(name));
    return status.code() == StatusCode::kNotFound ? Status() : status;
  }

 private:
  std::string Path(const std::string& name) const { return directory_ + "/" + name; }
  const std::string directory_;
  FaultInjectionFs& fault_fs_;
  const uint64_t session_;
};

// --- files without a name on a disk ---

class UnnamedFile : public FileWriter, public FileReader {
 public:
  Status Sync() final { return {}; }
};

class MemoryFile final : public UnnamedFile {
 public:
  Status Append(std::string_view bytes) override {
    bytes_.append(bytes);
    return {};
  }
  uint64_t size() const override { return bytes_.size(); }
  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    return offset >= bytes_.size() ? size_t{0} : bytes_.copy(out, size, offset);
  }

 private:
  std::string bytes_;
};

// The size of all scratch files that take memory.
std::atomic<uint64_t> g_scratch_memory_bytes{0};

class ScratchFile final : public UnnamedFile {
 public:
  ~ScratchFile() override {
    if (takes_memory_) g_scratch_memory_bytes -= size_;
  }
  // Call once, before any other method.
  Status Create(const std::string& preferred) {
    // No file gets much larger than the data, and a checkpoint gets nearly as large.
    if (!CreateOnDisk(preferred, memory::PrivateBytes()) && !CreateOnDisk(preferred, 0)) {
      description_ = "a scratch file in memory";
      fd_.Reset(memfd_create("kiwi-scratch", MFD_CLOEXEC));
      if (fd_.get() < 0) return FileError("create", description_);
    }
    takes_memory_ = System().f_type == TMPFS_MAGIC;
    if (takes_memory_) memory_limit_ = memory::CgroupLimitBytes();
    return {};
  }
  bool takes_memory() const { return takes_memory_; }

  Status Append(std::string_view bytes) override {
    // The kernel would kill the process instead of failing the write.
    if (memory_limit_ && memory::PrivateBytes() + g_scratch_memory_bytes + bytes.size() >
                             *memory_limit_ - *memory_limit_ / 8) {
      return {StatusCode::kNoSpace,
              description_ + " would exceed the container's memory limit; set dir to a disk"};
    }
    KIWI_RETURN_IF_ERROR(WriteAll(fd_.get(), bytes, description_));
    size_ += bytes.size();
    if (takes_memory_) g_scratch_memory_bytes += bytes.size();
    return {};
  }
  uint64_t size() const override { return size_; }
  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    return ReadAtOffset(fd_.get(), offset, {out, size}, description_);
  }

 private:
  struct statfs System() const {
    struct statfs system{};
    (void)fstatfs(fd_.get(), &system);
    return system;
  }
  bool CreateOnDisk(const std::string& preferred, uint64_t free_bytes_min) {
    bool passed_over = false;
    const char* const from_environment = std::getenv("TMPDIR");
    for (const char* const directory : {preferred.c_str(), from_environment, "/var/tmp", "/tmp"}) {
      if (directory == nullptr) continue;
      fd_.Reset(open(directory, O_TMPFILE | O_EXCL | O_RDWR | O_CLOEXEC, 0600));
      if (fd_.get() < 0) continue;
      const struct statfs system = System();
      if (system.f_bavail * static_cast<uint64_t>(system.f_bsize) < free_bytes_min) {
        passed_over = true;
        continue;
      }
      // A tmpfs is no substitute for a small disk, because its free space is not really ours.
      if (passed_over && system.f_type == TMPFS_MAGIC) continue;
      description_ = std::string("a scratch file in ") + directory;
      return true;
    }
    return false;
  }

  Descriptor fd_;
  std::string description_;  // for error messages
  uint64_t size_ = 0;
  bool takes_memory_ = false;
  std::optional<uint64_t> memory_limit_;  // Set if the file counts towards a cgroup's limit.
};

// Keeps a file alive for one writer or reader.
class UnnamedFileHandle final : public UnnamedFile {
 public:
  explicit UnnamedFileHandle(std::shared_ptr<UnnamedFile> file) : file_(std::move(file)) {}

  Status Append(std::string_view bytes) override { return file_->Append(bytes); }
  uint64_t size() const override { return file_->size(); }
  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    return file_->Read(offset, size, out);
  }

 private:
  const std::shared_ptr<UnnamedFile> file_;
};

// Gives names to unnamed files. Freeing a large file takes long, so that happens without the lock.
class UnnamedFiles final : public Files {
 public:
  using Factory = std::function<Result<std::shared_ptr<UnnamedFile>>()>;
  explicit UnnamedFiles(Factory create) : create_(std::move(create)) {}

  Result<std::unique_ptr<FileWriter>> Create(const std::string& name) override {
    KIWI_ASSIGN_OR_RETURN(std::shared_ptr<UnnamedFile> file, create_());
    std::unique_ptr<FileWriter> writer = std::make_unique<UnnamedFileHandle>(file);
    MutexLock lock(mu_);
    files_[name].swap(file);
    return writer;
  }
  Result<std::unique_ptr<FileReader>> Open(const std::string& name) const override {
    MutexLock lock(mu_);
    const auto found = files_.find(name);
    if (found == files_.end()) return Status(StatusCode::kNotFound, name + " does not exist");
    return std::unique_ptr<FileReader>(std::make_unique<UnnamedFileHandle>(found->second));
  }
  Status Replace(const std::string& from, const std::string& to) override {
    Table::node_type moved;
    MutexLock lock(mu_);
    moved = files_.extract(from);
    if (moved.empty()) return {StatusCode::kNotFound, from + " does not exist"};
    files_[to].swap(moved.mapped());
    return {};
  }
  Status Remove(const std::string& name) override {
    Table::node_type removed;
    MutexLock lock(mu_);
    removed = files_.extract(name);
    return {};
  }

 private:
  using Table = std::map<std::string, std::shared_ptr<UnnamedFile>>;

  const Factory create_;
  mutable Mutex mu_;
  Table files_ KIWI_GUARDED_BY(mu_);
};

}  // namespace

Result<std::unique_ptr<Files>> OpenFiles(const std::string& directory, FaultInjectionFs* fault_fs) {
  KIWI_RETURN_IF_ERROR(CreateDirectories(directory));
  if (fault_fs != nullptr) {
    return std::unique_ptr<Files>(std::make_unique<FaultFiles>(directory, fault_fs));
  }
  return std::unique_ptr<Files>(std::make_unique<SystemFiles>(directory));
}

std::unique_ptr<Files> OpenMemoryFiles() {
  return std::make_unique<UnnamedFiles>(
      [] { return std::shared_ptr<UnnamedFile>(std::make_shared<MemoryFile>()); });
}

std::unique_ptr<Files> OpenScratchFiles(std::string directory) {
  return std::make_unique<UnnamedFiles>(
      [preferred = std::move(directory)]() -> Result<std::shared_ptr<UnnamedFile>> {
        const auto file = std::make_shared<ScratchFile>();
        KIWI_RETURN_IF_ERROR(file->Create(preferred));
        return std::shared_ptr<UnnamedFile>(file);
      });
}

bool ScratchTakesMemory(const std::string& directory) {
  ScratchFile file;
  return !file.Create(directory).ok() || file.takes_memory();
}

Result<std::string> FileReader::ReadUpTo(uint64_t offset, size_t size) const {
  std::string bytes(size, '\0');
  KIWI_ASSIGN_OR_RETURN(const size_t read, Read(offset, size, bytes.data()));
  bytes.resize(read);
  return bytes;
}

// --- the directory of a database ---

namespace {

Status DiskError(const std::string& path) {
  return {errno == ENOSPC || errno == EDQUOT ? StatusCode::kNoSpace : StatusCode::kIo,
          path + ": " + std::strerror(errno)};
}

int OpenFile(const std::string& path, int flags) {
  return open(path.c_str(), flags | O_CLOEXEC, 0644);
}

constexpr char kProbeName[] = "kiwi.probe";
constexpr size_t kProbeChunk = size_t{64} << 10;

Status WriteProbe(const std::string& path, uint64_t bytes) {
  const Descriptor file(OpenFile(path, O_WRONLY | O_CREAT | O_TRUNC));
  if (file.get() < 0) return DiskError(path);
  KIWI_RETURN_IF_ERROR(InjectIntoGrowth(path, bytes));
  const std::string chunk(kProbeChunk, 'p');
  while (bytes > 0) {
    const ssize_t n = write(file.get(), chunk.data(), std::min<uint64_t>(bytes, chunk.size()));
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return DiskError(path);
    bytes -= static_cast<uint64_t>(n);
  }
  return SyncFile(file.get(), path);
}

Status WriteProbe(FaultInjectionFs* fault_fs, uint64_t session, const std::string& path,
                  uint64_t bytes) {
  KIWI_ASSIGN_OR_RETURN(const FaultInjectionFs::Handle file, fault_fs->Create(session, path));
  const std::string chunk(kProbeChunk, 'p');
  while (bytes > 0) {
    const uint64_t part = std::min<uint64_t>(bytes, chunk.size());
    KIWI_RETURN_IF_ERROR(fault_fs->Append(file, std::string_view(chunk).substr(0, part)));
    bytes -= part;
  }
  return fault_fs->Sync(file);
}

}  // namespace

DiskFiles::DiskFiles(std::string directory, FaultInjectionFs* fault_fs)
    : directory_(std::move(directory)),
      fault_fs_(fault_fs),
      session_(fault_fs == nullptr ? 0 : fault_fs->session()) {}

Result<std::vector<std::string>> DiskFiles::List() const {
  if (fault_fs_ != nullptr) return fault_fs_->List(session_, directory_);
  return ListDirectory(directory_);
}

Result<uint64_t> DiskFiles::Size(const std::string& name) const {
  if (fault_fs_ != nullptr) {
    KIWI_ASSIGN_OR_RETURN(const FaultInjectionFs::Handle file,
                          fault_fs_->Open(session_, Path(name)));
    return fault_fs_->Size(file);
  }
  std::error_code error;
  const uint64_t size = std::filesystem::file_size(Path(name), error);
  if (error) return Status(StatusCode::kIo, Path(name) + ": " + error.message());
  return size;
}

Result<std::string> DiskFiles::Read(const std::string& name) const {
  const std::string path = Path(name);
  std::string bytes;
  if (fault_fs_ != nullptr) {
    KIWI_ASSIGN_OR_RETURN(const FaultInjectionFs::Handle file, fault_fs_->Open(session_, path));
    KIWI_ASSIGN_OR_RETURN(const uint64_t size, fault_fs_->Size(file));
    bytes.resize(size);
    KIWI_ASSIGN_OR_RETURN(const size_t read, fault_fs_->Read(file, 0, size, bytes.data()));
    bytes.resize(read);
    return bytes;
  }
  const Descriptor file(OpenFile(path, O_RDONLY));
  if (file.get() < 0) return DiskError(path);
  const off_t size = lseek(file.get(), 0, SEEK_END);
  if (size < 0) return DiskError(path);
  bytes.resize(static_cast<size_t>(size));
  size_t done = 0;
  while (done < bytes.size()) {
    const ssize_t n =
        pread(file.get(), bytes.data() + done, bytes.size() - done, static_cast<off_t>(done));
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return DiskError(path);
    if (n == 0) break;
    done += static_cast<size_t>(n);
  }
  bytes.resize(done);
  return bytes;
}

Status DiskFiles::Cut(const std::string& name, uint64_t size) const {
  const std::string path = Path(name);
  if (fault_fs_ != nullptr) {
    KIWI_ASSIGN_OR_RETURN(const FaultInjectionFs::Handle file, fault_fs_->Open(session_, path));
    return fault_fs_->Truncate(file, size);
  }
  const Descriptor file(OpenFile(path, O_WRONLY));
  if (file.get() < 0) return DiskError(path);
  if (ftruncate(file.get(), static_cast<off_t>(size)) != 0) return DiskError(path);
  return SyncFile(file.get(), path);
}

Status DiskFiles::SyncAll() const {
  // Nothing to sync: with a FaultInjectionFs, the real files contain only durable data.
  if (fault_fs_ != nullptr) return {};
  KIWI_ASSIGN_OR_RETURN(std::vector<std::string> names, List());
  names.emplace_back(".");
  for (const std::string& name : names) {
    const Descriptor file(OpenFile(Path(name), O_RDONLY | O_NONBLOCK));
    // Skip it. If the engine needs this file, it will report the error.
    if (file.get() < 0) continue;
    if (fsync(file.get()) != 0 && errno == EIO) return DiskError(Path(name));
    (void)posix_fadvise(file.get(), 0, 0, POSIX_FADV_DONTNEED);
  }
  return {};
}

bool DiskFiles::HasSpaceForCopy() const {
  const Result<std::vector<std::string>> names = List();
  const Result<DiskSpace> disk = DiskSpaceOf(directory_);
  if (!names.ok() || !disk.ok()) return true;
  uint64_t bytes = 0;
  for (const std::string& name : *names) {
    if (const Result<uint64_t> size = Size(name); size.ok()) bytes += *size;
  }
  return bytes <= disk->free_bytes;
}

Status DiskFiles::ProveWritable(uint64_t bytes) const {
  const std::string path = Path(kProbeName);
  if (fault_fs_ != nullptr) {
    const Status status = WriteProbe(fault_fs_, session_, path, bytes);
    (void)fault_fs_->Remove(session_, path);
    KIWI_RETURN_IF_ERROR(status);
    return fault_fs_->SyncDirectory(session_, directory_);
  }
  const Status status = WriteProbe(path, bytes);
  unlink(path.c_str());
  return status;
}

}  // namespace kiwi::storage
