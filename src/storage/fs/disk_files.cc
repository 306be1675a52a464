#include "storage/fs/disk_files.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <utility>

#include "storage/fs/filesystem.h"

namespace kiwi::storage {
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
  const std::string chunk(kProbeChunk, 'p');
  while (bytes > 0) {
    const ssize_t n = write(file.get(), chunk.data(), std::min<uint64_t>(bytes, chunk.size()));
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return DiskError(path);
    bytes -= static_cast<uint64_t>(n);
  }
  return fsync(file.get()) == 0 ? Status() : DiskError(path);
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
  const bool done = ftruncate(file.get(), static_cast<off_t>(size)) == 0 && fsync(file.get()) == 0;
  return done ? Status() : DiskError(path);
}

Status DiskFiles::SyncAll() const {
  if (fault_fs_ != nullptr) return {};  // Its real files are durable by definition.
  KIWI_ASSIGN_OR_RETURN(std::vector<std::string> names, List());
  names.emplace_back(".");
  for (const std::string& name : names) {
    const Descriptor file(OpenFile(Path(name), O_RDONLY | O_NONBLOCK));
    if (file.get() < 0) continue;  // The engine reports a file that it needs.
    if (fsync(file.get()) != 0 && errno == EIO) return DiskError(Path(name));
    (void)posix_fadvise(file.get(), 0, 0, POSIX_FADV_DONTNEED);
  }
  return {};
}

bool DiskFiles::HasRoomForCopy() const {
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
