#include "storage/fs/filesystem.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <utility>

#include "storage/fs/file_faults.h"

namespace kiwi::storage {
namespace {

namespace fs = std::filesystem;

Status ToStatus(const std::error_code& error, std::string_view what, const std::string& path) {
  if (!error) return {};
  errno = error.value();
  return FileError(what, path);
}

// Like FileError, but turns kNotFound into kIo. Callers interpret kNotFound as "the file to read is
// missing", which would be misleading for a write.
Status WriteError(std::string_view what, const std::string& path) {
  const Status error = FileError(what, path);
  return error.code() == StatusCode::kNotFound
             ? Status(StatusCode::kIo, std::string(error.message()))
             : error;
}

Status AlreadyExists(const std::string& path) {
  return {StatusCode::kInvalidArgument, path + " already exists"};
}

fs::path WithoutTrailingSlash(const fs::path& path) {
  return path.has_filename() ? path : path.parent_path();
}

Status SyncPath(const std::string& path, int flags) {
  const Descriptor fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | flags));
  return fd.get() >= 0 ? SyncFile(fd.get(), path) : WriteError("sync", path);
}

// Syncs a file, or a directory with all its contents.
Status SyncAll(const std::string& path) {
  if (!IsDirectory(path)) return SyncPath(path, 0);
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(path));
  for (const std::string& name : names) KIWI_RETURN_IF_ERROR(SyncAll(path + "/" + name));
  return SyncDirectory(path);
}

// SMB enforces locks on the bytes that they cover, so lock one byte beyond the end of any file.
int LockFarByte(int fd, LockMode mode, int command) {
  struct flock lock{};
  lock.l_type = mode == LockMode::kShared ? F_RDLCK : F_WRLCK;
  lock.l_start = off_t{1} << 62;
  lock.l_len = 1;
  return fcntl(fd, command, &lock) == 0 ? 0 : errno;
}

bool IsNamed(int fd, const std::string& path) {
  struct stat opened{};
  struct stat named{};
  return fstat(fd, &opened) == 0 && lstat(path.c_str(), &named) == 0 &&
         opened.st_dev == named.st_dev && opened.st_ino == named.st_ino;
}

// Calls `sync` (fsync or syncfs) on the path. Succeeds if the file system is read-only or does not
// support the call.
Status SyncIfWritable(const std::string& path, int (*sync)(int)) {
  const Descriptor fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  const bool done = fd.get() >= 0 &&
                    (sync(fd.get()) == 0 || errno == EROFS || errno == EINVAL || errno == ENOTSUP);
  return done ? Status() : WriteError("sync", path);
}

Status WriteWhole(const std::string& path, std::string_view content, NewFile::IfExists if_exists) {
  NewFile file(path, if_exists);
  KIWI_RETURN_IF_ERROR(file.Create());
  (void)file.CopyAccess(path);
  KIWI_RETURN_IF_ERROR(file.Append(content));
  return file.Commit();
}

}  // namespace

Status FileError(std::string_view what, const std::string& path) {
  const int error = errno;
  const StatusCode code = error == ENOENT                      ? StatusCode::kNotFound
                          : error == ENOSPC || error == EDQUOT ? StatusCode::kNoSpace
                                                               : StatusCode::kIo;
  return {code, "cannot " + std::string(what) + " " + path + ": " + std::strerror(error)};
}

void Descriptor::Reset(int fd) {
  if (fd_ >= 0) close(fd_);
  fd_ = fd;
}

Status WriteAll(int fd, std::string_view bytes, const std::string& path) {
  while (!bytes.empty()) {
    const ssize_t n = write(fd, bytes.data(), bytes.size());
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return FileError("write", path);
    bytes.remove_prefix(static_cast<size_t>(n));
  }
  return {};
}

Status SyncFile(int fd, const std::string& path) {
  KIWI_RETURN_IF_ERROR(InjectIntoSync(path));
  return fsync(fd) == 0 ? Status() : WriteError("sync", path);
}

Status SyncData(int fd, const std::string& path) {
  KIWI_RETURN_IF_ERROR(InjectIntoSync(path));
  return fdatasync(fd) == 0 ? Status() : WriteError("sync", path);
}

// --- Paths ---

std::string ParentPath(const std::string& path) {
  const fs::path parent = WithoutTrailingSlash(path).parent_path();
  return parent.empty() ? "." : parent.string();
}

std::string FileName(const std::string& path) { return WithoutTrailingSlash(path).filename(); }

std::string AbsolutePath(const std::string& path) {
  std::error_code error;
  const fs::path absolute = fs::absolute(path, error);
  if (error) return path;
  fs::path plain;
  for (const fs::path& part : absolute) {
    if (!part.empty() && part != ".") plain /= part;
  }
  return plain;
}

std::string CanonicalPath(const std::string& path) {
  std::error_code error;
  const fs::path canonical = fs::weakly_canonical(path, error);
  return error ? path : canonical.string();
}

// --- Queries ---

bool Exists(const std::string& path) {
  struct stat found{};
  return lstat(path.c_str(), &found) == 0 ||
         (errno != ENOENT && errno != ENOTDIR && errno != ENAMETOOLONG);
}

bool IsDirectory(const std::string& path) {
  std::error_code ignored;
  return fs::is_directory(path, ignored);
}

bool IsRegularFile(const std::string& path) {
  std::error_code ignored;
  return fs::is_regular_file(path, ignored);
}

Result<std::vector<std::string>> ListDirectory(const std::string& path) {
  std::vector<std::string> names;
  std::error_code error;
  for (fs::directory_iterator it(path, error), end; !error && it != end; it.increment(error)) {
    names.push_back(it->path().filename());
  }
  KIWI_RETURN_IF_ERROR(ToStatus(error, "list", path));
  std::ranges::sort(names);
  return names;
}

std::vector<std::string> NamesIn(const std::string& path) {
  Result<std::vector<std::string>> names = ListDirectory(path);
  return names.ok() ? *std::move(names) : std::vector<std::string>();
}

Result<DiskSpace> DiskSpaceOf(const std::string& path) {
  struct statvfs disk{};
  if (statvfs(path.c_str(), &disk) != 0) return FileError("find the disk of", path);
  if (disk.f_blocks == 0) return Status(StatusCode::kIo, "the disk of " + path + " has no size");
  return DiskSpace{.total_bytes = uint64_t{disk.f_blocks} * disk.f_frsize,
                   .free_bytes = DiskFaults().SpaceLeftOf(uint64_t{disk.f_bavail} * disk.f_frsize)};
}

// --- Changes ---

Status CreateDirectories(const std::string& path) {
  if (IsDirectory(path)) {
    // Ignore errors: the directory or its parent may belong to another user, or lie on a read-only
    // mount.
    (void)SyncDirectory(path);
    (void)SyncDirectory(path + "/..");
    return {};
  }
  const std::string parent = ParentPath(path);
  if (parent != path) KIWI_RETURN_IF_ERROR(CreateDirectories(parent));
  if (mkdir(path.c_str(), 0777) != 0 && (errno != EEXIST || !IsDirectory(path))) {
    if (errno == EEXIST) errno = ENOTDIR;
    return WriteError("create the directory", path);
  }
  return SyncDirectory(parent);
}

Result<std::string> CreateTemporaryDirectory(const std::string& prefix) {
  std::string path = prefix + "XXXXXX";
  if (mkdtemp(path.data()) == nullptr) return WriteError("create a directory in", ParentPath(path));
  return path;
}

Status CheckWritable(const std::string& directory) {
  KIWI_RETURN_IF_ERROR(CreateDirectories(directory));
  NewFile probe(directory + "/.writable", NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(probe.Create());
  NewFile other(directory + "/.replaces", NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(other.Create());
  // ENOENT means that another process has checked the directory at the same time.
  if (rename(other.partial_path().c_str(), probe.partial_path().c_str()) == 0 || errno == ENOENT)
    return {};
  const Status failure = FileError("replace an open file in", directory);
  return {failure.code(), std::string(failure.message()) +
                              ". This file system would lose checkpoints, as an SMB share does, so "
                              "move the data to a local disk"};
}

Status SyncDirectory(const std::string& path) {
  KIWI_RETURN_IF_ERROR(SyncPath(path, O_DIRECTORY));
  return ConfirmSync(path);
}

// Probes the ext4 journal by removing an extended attribute that does not exist. This changes
// nothing, but makes ext4 start a transaction, which fails if the journal has been aborted.
Status ConfirmSync(const std::string& directory) {
  const bool failed =
      removexattr(directory.c_str(), "user.kiwi.absent") != 0 && (errno == EIO || errno == EROFS);
  if (!failed) return {};
  return {StatusCode::kIo, "the file system of " + directory + " has failed"};
}

Status SyncForeignFile(const std::string& path) {
  if (!IsRegularFile(path)) return {};
  KIWI_RETURN_IF_ERROR(SyncIfWritable(path, fsync));
  for (const std::string& parent : {ParentPath(CanonicalPath(path)), ParentPath(path)}) {
    // A directory that holds secrets may have search permission but no read permission. Such a
    // directory cannot be opened for fsync, so sync the whole file system instead.
    const bool readable = access(parent.c_str(), R_OK) == 0;
    KIWI_RETURN_IF_ERROR(readable ? SyncIfWritable(parent, fsync) : SyncIfWritable(path, syncfs));
  }
  return {};
}

int TryLockFile(int fd, LockMode mode) { return LockFarByte(fd, mode, F_OFD_SETLK); }

Status LockDirectory(const std::string& path, Descriptor* lock) {
  lock->Reset(open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  return lock->get() >= 0 && flock(lock->get(), LOCK_EX) == 0 ? Status() : FileError("lock", path);
}

Status RemoveAll(const std::string& path) {
  std::error_code error;
  if (fs::remove_all(path, error) == 0 && !error) return {};
  KIWI_RETURN_IF_ERROR(ToStatus(error, "remove", path));
  return SyncDirectory(ParentPath(path));
}

Status RenameOver(const std::string& from, const std::string& to) {
  if (rename(from.c_str(), to.c_str()) == 0) return {};
  const Status failure = WriteError("replace", to);
  return !Exists(to) && rename(from.c_str(), to.c_str()) == 0 ? Status() : failure;
}

Status Move(const std::string& from, const std::string& to) {
  if (rename(from.c_str(), to.c_str()) == 0) {
    KIWI_RETURN_IF_ERROR(SyncDirectory(ParentPath(to)));
    return SyncDirectory(ParentPath(from));
  }
  if (errno != EXDEV) return FileError("move", from);
  std::error_code error;
  if (fs::is_directory(fs::symlink_status(from, error))) {
    KIWI_RETURN_IF_ERROR(CreateDirectories(to));
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(from));
    for (const std::string& name : names)
      KIWI_RETURN_IF_ERROR(Move(from + "/" + name, to + "/" + name));
  } else {
    fs::copy(from, to, fs::copy_options::overwrite_existing, error);
    if (error != std::errc::io_error) KIWI_RETURN_IF_ERROR(ToStatus(error, "copy", from));
    if (Exists(to)) KIWI_RETURN_IF_ERROR(SyncAll(to));
    KIWI_RETURN_IF_ERROR(SyncDirectory(ParentPath(to)));
  }
  return RemoveAll(from);
}

Status LinkAll(const std::string& from, const std::string& to) {
  std::error_code error;
  fs::copy(from, to, fs::copy_options::recursive | fs::copy_options::create_hard_links, error);
  KIWI_RETURN_IF_ERROR(ToStatus(error, "create", to));
  KIWI_RETURN_IF_ERROR(SyncAll(to));
  return SyncDirectory(ParentPath(to));
}

Status CopyFile(const std::string& from, const std::string& to) {
  std::error_code error;
  if (fs::copy_file(from, to, error)) {
    fs::permissions(to, fs::perms::owner_write, fs::perm_options::add, error);
  }
  return ToStatus(error, "copy " + from + " to", to);
}

// --- NewFile ---

NewFile::NewFile(std::string path, IfExists if_exists)
    : path_(std::move(path)),
      partial_(path_ + kPartialSuffix),
      replaces_(if_exists == IfExists::kReplace) {}

NewFile::~NewFile() {
  if (fd_.get() >= 0) unlink(partial_.c_str());
}

Status NewFile::Create() {
  if (path_.ends_with(kPartialSuffix)) {
    return {StatusCode::kInvalidArgument,
            path_ + " has the name of an unfinished file: choose another ending"};
  }
  if (!replaces_ && Exists(path_)) return AlreadyExists(path_);
  if (const Status created = CreatePartial(); !created.ok()) {
    fd_.Reset();
    return created;
  }
  return {};
}

Status NewFile::CopyAccess(const std::string& model) {
  constexpr char kAcl[] = "system.posix_acl_access";
  const auto failure = [this] { return FileError("keep the owner and mode of", path_); };
  const int fd = fd_.get();
  struct stat wanted{};
  if (stat(model.c_str(), &wanted) != 0) return errno == ENOENT ? Status() : failure();
  const Status owned = fchown(fd, wanted.st_uid, wanted.st_gid) == 0 ? Status() : failure();
  // If the original group cannot be kept, drop the group permissions, so that a different group
  // does not gain them.
  if (!owned.ok() && fchown(fd, static_cast<uid_t>(-1), wanted.st_gid) != 0) {
    return fchmod(fd, wanted.st_mode & (S_IRWXU | S_IRWXO)) == 0 ? owned : failure();
  }
  std::array<char, 4096> acl{};
  const ssize_t size = getxattr(model.c_str(), kAcl, acl.data(), acl.size());
  if (size < 0 && errno == ERANGE) return failure();
  if (size <= 0) {
    (void)fremovexattr(fd, kAcl);  // Remove any ACL inherited from the directory's default ACL.
  } else if (fsetxattr(fd, kAcl, acl.data(), static_cast<size_t>(size), 0) != 0) {
    return failure();
  }
  return fchmod(fd, wanted.st_mode & ACCESSPERMS) == 0 ? owned : failure();
}

// Creates and locks the partial file. The lock is a shared one, because SystemReader (files.cc)
// must be able to take its own shared lock on the file. An existing partial file is removed rather
// than reused, because it may be a link, or another process may have it open.
Status NewFile::CreatePartial() {
  constexpr int kFlags = O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC;
  for (;;) {
    fd_.Reset();
    fd_.Reset(open(partial_.c_str(), kFlags | O_CREAT | O_EXCL, 0600));
    const bool created = fd_.get() >= 0;
    if (!created && errno != EEXIST) return WriteError("create", partial_);
    if (!created) fd_.Reset(open(partial_.c_str(), kFlags));
    if (fd_.get() < 0 && errno == ENOENT) continue;
    if (fd_.get() < 0) return FileError("remove", partial_);
    // On a file system without locks, concurrent writers go undetected.
    const int error = LockFarByte(fd_.get(), created ? LockMode::kShared : LockMode::kExclusive,
                                  replaces_ ? F_OFD_SETLKW : F_OFD_SETLK);
    if (error == EAGAIN || (error == EACCES && !created && !replaces_))
      return {StatusCode::kBusy, path_ + " is being written already"};
    if (error == EINTR) continue;
    // Retry if another writer renamed or removed the file before we got the lock.
    if (!IsNamed(fd_.get(), partial_)) continue;
    if (created) return {};
    if (unlink(partial_.c_str()) != 0) return FileError("remove", partial_);
  }
}

Status NewFile::Append(std::string_view bytes) {
  KIWI_RETURN_IF_ERROR(InjectIntoGrowth(partial_, bytes.size()));
  return WriteAll(fd_.get(), bytes, partial_);
}

Status NewFile::Flush() {
  KIWI_RETURN_IF_ERROR(SyncFile(fd_.get(), partial_));
  // The file system sees the close of a duplicate, and the lock stays.
  const int duplicate = fcntl(fd_.get(), F_DUPFD_CLOEXEC, 0);
  return duplicate >= 0 && close(duplicate) == 0 ? Status() : WriteError("write", partial_);
}

Status NewFile::Commit() {
  KIWI_RETURN_IF_ERROR(SyncFile(fd_.get(), partial_));
  if (replaces_) {
    const bool existed = Exists(path_);
    if (const Status renamed = RenameOver(partial_, path_); !renamed.ok()) {
      if (!existed || Exists(path_)) return renamed;
      fd_.Reset();  // Keeps the only copy that is left.
      return {renamed.code(), std::string(renamed.message()) +
                                  "; the file system has deleted it, so rename " + partial_};
    }
  } else {
    // The lock keeps other writers from creating the file in between. RENAME_NOREPLACE and link(2)
    // would also exclude other programs, but FUSE mounts of buckets have neither.
    if (Exists(path_)) return AlreadyExists(path_);
    if (rename(partial_.c_str(), path_.c_str()) != 0) return WriteError("create", path_);
  }
  fd_.Reset();
  return SyncDirectory(ParentPath(path_));
}

Status CreateFile(const std::string& path, std::string_view content) {
  return WriteWhole(path, content, NewFile::IfExists::kFail);
}

Status ReplaceFile(const std::string& path, std::string_view content) {
  return WriteWhole(path, content, NewFile::IfExists::kReplace);
}

// --- Reserved space ---

bool ReservedSpace::Take() {
  if (held_) return true;
  // Check the free space first, because a failing fallocate would briefly fill the disk.
  const Result<DiskSpace> disk = DiskSpaceOf(folder_);
  if (disk.ok() && disk->free_bytes < bytes_ + bytes_ / 4) return false;
  fd_.Reset(open(folder_.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600));
  const bool taken = fd_.get() >= 0 && fallocate(fd_.get(), 0, 0, static_cast<off_t>(bytes_)) == 0;
  const bool full = !taken && (errno == ENOSPC || errno == EDQUOT);
  if (!taken) Release();
  held_ = !full;
  return held_;
}

void ReservedSpace::Release() {
  fd_.Reset();
  held_ = false;
}

}  // namespace kiwi::storage
