// Path-based operations on the operating system's files and directories. Code outside this folder
// must use these functions to create, rename and remove files (utils/check.py enforces this), so
// that two durability rules are implemented in one place:
//
// - A function that changes a name has made the change durable when it returns.
// - A process may be killed between a change and its sync. The next process then sees a change that
//   a power failure could still undo. So before relying on a directory, a process must call
//   CreateDirectories, which syncs the directory even if it already exists.
//
// All functions are thread-safe and may block on the disk. Errors are kNotFound, kNoSpace or kIo,
// and name the path.
#pragma once

#include <cerrno>
#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"

namespace kiwi::storage {

// Returns a Status for errno, with the message "cannot <what> <path>: <reason>".
Status FileError(std::string_view what, const std::string& path);

// Owns a file descriptor, which may be -1.
class Descriptor {
 public:
  explicit Descriptor(int fd = -1) : fd_(fd) {}
  ~Descriptor() { Reset(); }
  Descriptor(const Descriptor&) = delete;
  Descriptor& operator=(const Descriptor&) = delete;

  int get() const { return fd_; }
  void Reset(int fd = -1);

 private:
  int fd_;
};

// Writes all of `bytes` at the position of `fd`.
Status WriteAll(int fd, std::string_view bytes, const std::string& path);
// These call fsync and fdatasync, unless an injected fault fails them (file_faults.h).
Status SyncFile(int fd, const std::string& path);
Status SyncData(int fd, const std::string& path);

// --- Paths ---

// These work like dirname(3) and basename(3): the parent of "a" is ".", and trailing slashes are
// ignored.
std::string ParentPath(const std::string& path);
std::string FileName(const std::string& path);
// Makes the path absolute, and drops "." and redundant slashes. Keeps "..", whose meaning depends
// on symbolic links.
std::string AbsolutePath(const std::string& path);
// Resolves symbolic links in the part of the path that exists. Returns `path` itself on error.
std::string CanonicalPath(const std::string& path);

// --- Queries ---

// Returns false only if the name is known to be absent. A dangling link counts as existing.
bool Exists(const std::string& path);
// Both functions follow symbolic links, and return false after an error.
bool IsDirectory(const std::string& path);
bool IsRegularFile(const std::string& path);

// Returns the names in ascending order.
Result<std::vector<std::string>> ListDirectory(const std::string& path);
// Like ListDirectory, but returns no names on error.
std::vector<std::string> NamesIn(const std::string& path);

struct DiskSpace {
  uint64_t total_bytes = 0;
  uint64_t free_bytes = 0;  // excluding the superuser's reserve
};
Result<DiskSpace> DiskSpaceOf(const std::string& path);

// --- Changes ---

// Creates the directory and its missing ancestors. If it exists, tries to sync it and its parent.
Status CreateDirectories(const std::string& path);
// Creates a private directory whose path is `prefix` followed by six random characters. The new
// name is not synced.
Result<std::string> CreateTemporaryDirectory(const std::string& prefix);
// Creates the directory if needed, and checks that it is writable. The check creates a temporary
// file, because permission bits do not reveal a read-only mount. It also checks that an open file
// can be replaced by a rename, as checkpoints are. An SMB share fails this check.
Status CheckWritable(const std::string& directory);
Status SyncDirectory(const std::string& path);
// Call this after a successful sync of a file in `directory`, before acknowledging the write.
// Returns kIo if the write may not be durable after all. That happens when ext4 aborts its journal
// just before a sync: it drops new names, sizes and extents, but the sync still reports success.
// SyncDirectory includes this check. Usually takes microseconds, but may wait for the journal.
Status ConfirmSync(const std::string& directory);
// Syncs the contents and the name of a file that another program has written. Tolerates pipes,
// symbolic links and read-only mounts.
Status SyncForeignFile(const std::string& path);
enum class LockMode : uint8_t { kShared, kExclusive };
// Takes an advisory lock that lasts until `fd` is closed. Unlike flock, it hinders no read or write
// on an SMB share. Returns 0 or an errno, which is EAGAIN or EACCES after a conflict.
int TryLockFile(int fd, LockMode mode);
// Takes an exclusive flock on the directory, waiting if necessary. The lock is held until *lock is
// closed.
Status LockDirectory(const std::string& path, Descriptor* lock);

// Removes a file, or a directory with its contents. Succeeds if the path does not exist. Does not
// follow symbolic links.
Status RemoveAll(const std::string& path);
// Renames a file within its directory, and replaces `to`. Does not sync. Linux's SMB client deletes
// an open target and then fails, so the rename is repeated if the target is gone.
Status RenameOver(const std::string& from, const std::string& to);
// Renames a file or a directory. Across file systems, it copies whatever is still readable, and
// removes `from` once the copy is durable.
Status Move(const std::string& from, const std::string& to);
// Copies a file or a directory tree by creating hard links.
Status LinkAll(const std::string& from, const std::string& to);
// Copies a file, and makes the copy writable for its owner. Not durable.
Status CopyFile(const std::string& from, const std::string& to);

// Suffix of a file or directory that is being written, or whose writer was interrupted.
inline constexpr char kPartialSuffix[] = ".partial";

// A new file that appears at its path atomically. Until Commit, it is written under a name ending
// in kPartialSuffix, and is locked by its writer. If a writer finds an unlocked partial file, it
// removes that leftover. Not thread-safe.
class NewFile {
 public:
  enum class IfExists : uint8_t {
    kFail,     // Returns kInvalidArgument, or kBusy if another writer is active.
    kReplace,  // Waits for any other writer to finish.
  };

  explicit NewFile(std::string path, IfExists if_exists = IfExists::kFail);
  ~NewFile();  // Removes a file that was not committed.
  NewFile(const NewFile&) = delete;
  NewFile& operator=(const NewFile&) = delete;

  Status Create();  // The file is private to its owner.
  // Copies the owner, group, mode and ACL from the file `model`, if it exists. If the process may
  // not assign that owner or group, copies as much of the rest as is safe and returns an error.
  Status CopyAccess(const std::string& model);
  Status Append(std::string_view bytes);
  // Ends the appending, so that partial_path() can be read. Some FUSE mounts store a file only now.
  Status Flush();
  Status Commit();
  // Returns the path that the file has until Commit.
  const std::string& partial_path() const { return partial_; }

 private:
  Status CreatePartial();

  const std::string path_;
  const std::string partial_;
  const bool replaces_;
  Descriptor fd_;  // The locked partial file, or -1.
};

// Both write a whole file atomically, using NewFile. CreateFile fails if the file exists.
// ReplaceFile replaces it, and keeps its permissions as far as possible.
Status CreateFile(const std::string& path, std::string_view content);
Status ReplaceFile(const std::string& path, std::string_view content);

// Returns a Status for the errno of a failed read: kCorruption if the disk or the file system
// reports lost data, and kIo otherwise.
inline Status ReadError(const std::string& path) {
  const int error = errno;
  const bool lost = error == EIO || error == EBADMSG || error == EUCLEAN;
  return {lost ? StatusCode::kCorruption : StatusCode::kIo,
          "cannot read " + path + ": " + std::strerror(error)};
}

// --- Reserved space ---
//
// Reserves disk space in an unnamed file, so that no copy or backup of the folder contains it. The
// kernel frees it when the process ends. Not thread-safe.

class ReservedSpace {
 public:
  ReservedSpace(std::string folder, uint64_t bytes) : folder_(std::move(folder)), bytes_(bytes) {}

  // Reserves the space unless it is already reserved. Returns false if the disk's free space is
  // less than 125% of the amount to reserve. If the file system does not support reserving space,
  // returns true without reserving any.
  bool Take();
  void Release();

 private:
  const std::string folder_;
  const uint64_t bytes_;
  Descriptor fd_;
  bool held_ = false;
};

}  // namespace kiwi::storage
