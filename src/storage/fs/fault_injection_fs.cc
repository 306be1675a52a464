#include "storage/fs/fault_injection_fs.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <limits>
#include <utility>

namespace kiwi::storage {

namespace {

constexpr size_t kFaultSectorBytes = 512;

Status SystemError(const std::string& what) {
  const int error = errno;
  const StatusCode code = error == ENOENT   ? StatusCode::kNotFound
                          : error == ENOSPC ? StatusCode::kNoSpace
                                            : StatusCode::kIo;
  return {code, what + ": " + std::strerror(error)};
}

bool IsAllZeros(std::string_view data) {
  return data.starts_with('\0') && data.starts_with(data.substr(1));
}

std::string Normal(const std::string& path) {
  return std::filesystem::path(path).lexically_normal().string();
}
std::string DirectoryOf(const std::string& path) {
  const std::string directory = std::filesystem::path(Normal(path)).parent_path().string();
  return directory.empty() ? "." : directory;
}
std::string NameOf(const std::string& path) {
  return std::filesystem::path(path).filename().string();
}
// Normalises a directory's path, without a trailing slash.
std::string DirectoryPath(const std::string& path) {
  std::string normal = Normal(path);
  while (normal.size() > 1 && normal.back() == '/') normal.pop_back();
  return normal;
}

}  // namespace

// A file independent of its name, like an inode. Guarded by the FaultInjectionFs's mutex.
class FaultInjectionFs::Node {
 public:
  Node() = default;
  ~Node() {
    if (fd_ >= 0) close(fd_);
  }
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  uint64_t size() const { return real_size_ + tail_.size() + zeros_; }
  uint64_t unsynced() const { return size() - synced_size_; }

  // Opens an existing real file.
  Status Attach(const std::string& path) {
    fd_ = open(path.c_str(), O_RDWR | O_CLOEXEC);
    if (fd_ < 0) return SystemError("cannot open " + path);
    const off_t end = lseek(fd_, 0, SEEK_END);
    if (end < 0) return SystemError("cannot seek in " + path);
    real_size_ = synced_size_ = static_cast<uint64_t>(end);
    return {};
  }

  void Append(std::string_view data) {
    if (IsAllZeros(data)) {
      zeros_ += data.size();
    } else {
      tail_.append(std::exchange(zeros_, 0), '\0').append(data);
    }
  }

  Status Overwrite(uint64_t offset, std::string_view data) {
    const bool whole = offset % kFaultSectorBytes == 0 && data.size() % kFaultSectorBytes == 0;
    if (!whole || fd_ < 0 || offset + data.size() > real_size_) {
      return {StatusCode::kInvalidArgument, "only whole sectors of a synced file are overwritten"};
    }
    for (; !data.empty(); offset += kFaultSectorBytes, data.remove_prefix(kFaultSectorBytes)) {
      changed_[offset] = {std::string(data.substr(0, kFaultSectorBytes)), false};
    }
    return {};
  }

  // Creates the real file. From now on, synced bytes are written to it.
  Status Link(const std::string& path) {
    fd_ = open(path.c_str(), O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0644);
    if (fd_ < 0) return SystemError("cannot create " + path);
    return WriteReal(synced_size_);
  }

  Status Sync() {
    synced_size_ = size();
    if (fd_ < 0) return {};
    for (auto it = changed_.begin(); it != changed_.end();) {
      if (it->second.lost) {
        ++it;
        continue;
      }
      KIWI_RETURN_IF_ERROR(WriteSector(it->first, it->second.bytes));
      it = changed_.erase(it);
    }
    return WriteReal(synced_size_);
  }

  // Simulates a failed sync: the unsynced bytes can still be read, but never become durable.
  void Lose() {
    lost_until_ = size();
    for (auto& [offset, sector] : changed_) sector.lost = true;
  }

  // Simulates a crash that keeps a random part of the unsynced data.
  void Tear(Random* random) {
    if (fd_ < 0) return;
    for (const auto& [offset, sector] : changed_) {
      if (!sector.lost && random->OneIn(2)) (void)WriteSector(offset, sector.bytes);
    }
    if (unsynced() > 0) (void)WriteReal(synced_size_ + random->Below(unsynced() + 1));
  }

  Status Truncate(uint64_t size_wanted) {
    tail_.append(std::exchange(zeros_, 0), '\0');
    if (size_wanted > real_size_) {
      tail_.resize(std::min<uint64_t>(tail_.size(), size_wanted - real_size_));
    } else {
      tail_.clear();
      changed_.erase(changed_.lower_bound(size_wanted), changed_.end());
      real_size_ = size_wanted;
      if (fd_ >= 0 && ftruncate(fd_, static_cast<off_t>(size_wanted)) != 0) {
        return SystemError("cannot truncate");
      }
    }
    return Sync();
  }

  Result<size_t> Read(uint64_t offset, size_t wanted, char* out) const {
    if (offset >= size()) return size_t{0};
    wanted = static_cast<size_t>(std::min<uint64_t>(wanted, size() - offset));
    size_t done = 0;
    while (done < wanted && offset + done < real_size_) {
      const size_t part = std::min<uint64_t>(wanted - done, real_size_ - offset - done);
      const ssize_t n = pread(fd_, out + done, part, static_cast<off_t>(offset + done));
      if (n <= 0) return SystemError("cannot read");
      done += static_cast<size_t>(n);
    }
    if (done < wanted) {
      const uint64_t at = offset + done - real_size_;
      if (at < tail_.size()) done += tail_.copy(out + done, wanted - done, at);
      std::memset(out + done, 0, wanted - done);
    }
    const uint64_t end = offset + wanted;
    for (auto it = changed_.lower_bound(offset / kFaultSectorBytes * kFaultSectorBytes);
         it != changed_.end() && it->first < end; ++it) {
      const uint64_t from = std::max(offset, it->first);
      const uint64_t until = std::min(end, it->first + kFaultSectorBytes);
      std::memcpy(out + (from - offset), it->second.bytes.data() + (from - it->first),
                  until - from);
    }
    return wanted;
  }

 private:
  struct Sector {
    std::string bytes;
    bool lost = false;
  };

  Status WriteSector(uint64_t offset, const std::string& bytes) {
    const ssize_t n = pwrite(fd_, bytes.data(), bytes.size(), static_cast<off_t>(offset));
    return n == static_cast<ssize_t>(bytes.size()) ? Status() : SystemError("cannot write");
  }

  // Moves the tail's bytes before `until` to the real file.
  Status WriteReal(uint64_t until) {
    const size_t bytes = std::min<uint64_t>(until - real_size_, tail_.size());
    std::string data = tail_.substr(0, bytes);
    if (lost_until_ > real_size_) {
      std::fill_n(data.begin(), std::min<uint64_t>(bytes, lost_until_ - real_size_), '\0');
    }
    size_t done = 0;
    while (done < bytes) {
      const ssize_t n =
          pwrite(fd_, data.data() + done, bytes - done, static_cast<off_t>(real_size_ + done));
      if (n < 0) return SystemError("cannot write");
      done += static_cast<size_t>(n);
    }
    if (const uint64_t zeros = until - real_size_ - bytes; zeros != 0) {
      errno = posix_fallocate(fd_, static_cast<off_t>(until - zeros), static_cast<off_t>(zeros));
      if (errno != 0) return SystemError("cannot write");
      zeros_ -= zeros;
    }
    tail_.erase(0, bytes);
    real_size_ = until;
    return {};
  }

  int fd_ = -1;  // the real file; -1 until it exists
  uint64_t real_size_ = 0;
  std::string tail_;  // bytes after real_size_
  // Zero bytes after tail_. They are only counted, because each new log segment has megabytes.
  uint64_t zeros_ = 0;
  // Larger than real_size_ if data was synced before the file's name became durable.
  uint64_t synced_size_ = 0;
  uint64_t lost_until_ = 0;
  // Overwritten sectors that are not in the real file yet, by offset.
  std::map<uint64_t, Sector> changed_;
};

uint64_t FaultInjectionFs::session() const {
  MutexLock lock(mu_);
  return session_;
}

void FaultInjectionFs::Crash(Tails tails) {
  MutexLock lock(mu_);
  ++session_;
  if (tails == Tails::kTear) {
    for (auto& [path, directory] : directories_) {
      for (auto& [name, node] : directory.real) {
        node->Tear(&random_);
      }
    }
  }
  directories_.clear();
}

Status FaultInjectionFs::CheckSession(uint64_t session) const {
  if (session == session_) return {};
  return {StatusCode::kIo, "the file layer crashed"};
}

Result<FaultInjectionFs::Directory*> FaultInjectionFs::Load(const std::string& path) {
  const auto [it, is_new] = directories_.try_emplace(path);
  Directory* directory = &it->second;
  if (!is_new) return directory;
  std::error_code error;
  for (const auto& file : std::filesystem::directory_iterator(path, error)) {
    if (!file.is_regular_file(error)) continue;
    auto node = std::make_shared<Node>();
    if (Status status = node->Attach(file.path().string()); !status.ok()) {
      directories_.erase(it);
      return status;
    }
    directory->real[file.path().filename().string()] = node;
  }
  if (error) {
    directories_.erase(it);
    const StatusCode code =
        error == std::errc::no_such_file_or_directory ? StatusCode::kNotFound : StatusCode::kIo;
    return Status(code, "cannot list " + path + ": " + error.message());
  }
  directory->names = directory->real;
  return directory;
}

Result<std::shared_ptr<FaultInjectionFs::Node>> FaultInjectionFs::Find(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(Directory * directory, Load(DirectoryOf(path)));
  const auto it = directory->names.find(NameOf(path));
  if (it == directory->names.end()) {
    return Status(StatusCode::kNotFound, path + ": No such file or directory");
  }
  return it->second;
}

Result<FaultInjectionFs::Handle> FaultInjectionFs::Create(uint64_t session,
                                                          const std::string& path) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  KIWI_ASSIGN_OR_RETURN(Directory * directory, Load(DirectoryOf(path)));
  const std::string name = NameOf(path);
  auto node = std::make_shared<Node>();
  directory->names[name] = node;
  directory->pending.push_back({Operation::Kind::kCreate, name, "", node});
  return Handle{node, path, session};
}

Result<FaultInjectionFs::Handle> FaultInjectionFs::Open(uint64_t session, const std::string& path) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  KIWI_ASSIGN_OR_RETURN(std::shared_ptr<Node> node, Find(path));
  return Handle{std::move(node), path, session};
}

Status FaultInjectionFs::Append(const Handle& handle, std::string_view data) {
  const uint64_t fits = faults_.TakeSpace(data.size());
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  handle.node->Append(data.substr(0, fits));
  if (fits == data.size()) return {};
  return {StatusCode::kNoSpace, handle.path + ": No space left on device"};
}

Status FaultInjectionFs::Overwrite(const Handle& handle, uint64_t offset,
                                   std::string_view sectors) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  return handle.node->Overwrite(offset, sectors);
}

Status FaultInjectionFs::Sync(const Handle& handle) {
  const FileFaults::SyncOutcome outcome = faults_.BeforeSync(handle.path);
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  switch (outcome) {
    case FileFaults::SyncOutcome::kFails:
      handle.node->Lose();
      return {StatusCode::kIo, handle.path + ": sync failed: Input/output error (injected)"};
    case FileFaults::SyncOutcome::kLies:
      return {};
    case FileFaults::SyncOutcome::kDone:
      break;
  }
  return handle.node->Sync();
}

Result<size_t> FaultInjectionFs::Read(const Handle& handle, uint64_t offset, size_t size,
                                      char* out) {
  faults_.BeforeRead(handle.path);
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  KIWI_ASSIGN_OR_RETURN(const size_t read, handle.node->Read(offset, size, out));
  faults_.AfterRead(handle.path, out, read);
  return read;
}

Result<uint64_t> FaultInjectionFs::Size(const Handle& handle) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  return handle.node->size();
}

Status FaultInjectionFs::Truncate(const Handle& handle, uint64_t size) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(handle.session));
  return handle.node->Truncate(size);
}

Status FaultInjectionFs::MakeReal(const std::string& directory, Directory* state,
                                  const Operation& operation) {
  const std::string path = directory + "/" + operation.name;
  switch (operation.kind) {
    case Operation::Kind::kCreate:
      KIWI_RETURN_IF_ERROR(operation.node->Link(path));
      state->real[operation.name] = operation.node;
      return {};
    case Operation::Kind::kRename:
      if (std::rename(path.c_str(), (directory + "/" + operation.to).c_str()) != 0) {
        return SystemError("cannot rename " + path);
      }
      state->real[operation.to] = state->real[operation.name];
      state->real.erase(operation.name);
      return {};
    case Operation::Kind::kRemove:
      if (unlink(path.c_str()) != 0) return SystemError("cannot remove " + path);
      state->real.erase(operation.name);
      return {};
  }
  return {};
}

Status FaultInjectionFs::SyncDirectory(uint64_t session, const std::string& path) {
  const std::string directory = DirectoryPath(path);
  const FileFaults::SyncOutcome outcome = faults_.BeforeSync(directory);
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  if (outcome == FileFaults::SyncOutcome::kLies) return {};
  if (outcome == FileFaults::SyncOutcome::kFails) {
    return {StatusCode::kIo, directory + ": sync failed: Input/output error (injected)"};
  }
  KIWI_ASSIGN_OR_RETURN(Directory * state, Load(directory));
  size_t done = 0;
  Status status;
  while (done < state->pending.size() && status.ok()) {
    status = MakeReal(directory, state, state->pending[done]);
    if (status.ok()) ++done;
  }
  state->pending.erase(state->pending.begin(),
                       state->pending.begin() + static_cast<std::ptrdiff_t>(done));
  return status;
}

Status FaultInjectionFs::Rename(uint64_t session, const std::string& from, const std::string& to) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  if (DirectoryOf(from) != DirectoryOf(to)) {
    return {StatusCode::kInvalidArgument, "the file layer renames within a directory only"};
  }
  KIWI_ASSIGN_OR_RETURN(std::shared_ptr<Node> node, Find(from));
  KIWI_ASSIGN_OR_RETURN(Directory * directory, Load(DirectoryOf(from)));
  directory->names.erase(NameOf(from));
  directory->names[NameOf(to)] = std::move(node);
  directory->pending.push_back({Operation::Kind::kRename, NameOf(from), NameOf(to), nullptr});
  return {};
}

Status FaultInjectionFs::Remove(uint64_t session, const std::string& path) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  KIWI_RETURN_IF_ERROR(Find(path).status());
  KIWI_ASSIGN_OR_RETURN(Directory * directory, Load(DirectoryOf(path)));
  directory->names.erase(NameOf(path));
  directory->pending.push_back({Operation::Kind::kRemove, NameOf(path), "", nullptr});
  return {};
}

bool FaultInjectionFs::Exists(uint64_t session, const std::string& path) {
  MutexLock lock(mu_);
  return CheckSession(session).ok() && Find(path).ok();
}

Result<std::vector<std::string>> FaultInjectionFs::List(uint64_t session, const std::string& path) {
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(CheckSession(session));
  KIWI_ASSIGN_OR_RETURN(Directory * directory, Load(DirectoryPath(path)));
  std::vector<std::string> names;
  names.reserve(directory->names.size());
  for (const auto& [name, node] : directory->names) names.push_back(name);
  return names;
}

}  // namespace kiwi::storage
