#include "storage/kv/leveldb/env.h"

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <utility>
#include <vector>

#include "storage/fs/file_faults.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/managed_backend.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {
namespace {

using leveldb::Slice;

leveldb::Status ErrorOfErrno(const std::string& path) {
  const std::string text = std::strerror(errno);
  return errno == ENOENT ? leveldb::Status::NotFound(path, text)
                         : leveldb::Status::IOError(path, text);
}

// Syncs the directories of one database.
class Directories {
 public:
  explicit Directories(FaultInjectionFs* fault_fs)
      : fault_fs_(fault_fs), session_(fault_fs == nullptr ? 0 : fault_fs->session()) {}
  Status SyncParent(const std::string& file) const {
    const std::string directory = ParentPath(file);
    return fault_fs_ != nullptr ? fault_fs_->SyncDirectory(session_, directory)
                                : SyncDirectory(directory);
  }

 private:
  FaultInjectionFs* fault_fs_;
  uint64_t session_;
};

class OrderedWal final : public leveldb::WritableFile, public WalOrder::File {
 public:
  OrderedWal(std::unique_ptr<leveldb::WritableFile> target, const std::string& path,
             WalOrder* order)
      : File(path), target_(std::move(target)), order_(order) {
    order_->Add(this);
  }
  ~OrderedWal() override { order_->Remove(this); }

  leveldb::Status Append(const Slice& data) override {
    const leveldb::Status s = target_->Append(data);
    Appended(data.size());
    return s;
  }
  leveldb::Status Flush() override { return target_->Flush(); }
  leveldb::Status Close() override {
    order_->Remove(this);
    return target_->Close();
  }
  leveldb::Status Sync() override {
    const uint64_t covered = size();
    const leveldb::Status s = target_->Sync();
    if (s.ok()) Synced(covered);
    return s;
  }
  // No locking is needed: LevelDB creates the next log file on its write path, so no append can run
  // concurrently.
  Status SyncForSuccessor() override { return FromLevel(Sync()); }

 private:
  std::unique_ptr<leveldb::WritableFile> target_;
  WalOrder* const order_;
};

// A real file, whose writes and syncs injected faults can delay or fail.
class LevelSystemWriter final : public leveldb::WritableFile {
 public:
  LevelSystemWriter(std::unique_ptr<leveldb::WritableFile> target, std::string path)
      : target_(std::move(target)), path_(std::move(path)) {}

  leveldb::Status Append(const Slice& data) override {
    const Status injected = InjectIntoGrowth(path_, data.size());
    return injected.ok() ? target_->Append(data) : ToLevel(injected);
  }
  leveldb::Status Flush() override { return target_->Flush(); }
  leveldb::Status Close() override { return target_->Close(); }
  leveldb::Status Sync() override {
    const Status injected = InjectIntoSync(path_);
    return injected.ok() ? target_->Sync() : ToLevel(injected);
  }

 private:
  const std::unique_ptr<leveldb::WritableFile> target_;
  const std::string path_;
};

class ReadFile final : public leveldb::RandomAccessFile {
 public:
  ReadFile(std::string path, int fd, bool cold) : path_(std::move(path)), fd_(fd), cold_(cold) {}
  ~ReadFile() override { close(fd_); }

  leveldb::Status Read(uint64_t offset, size_t n, Slice* result, char* scratch) const override {
    InjectIntoRead(path_, cold_);
    size_t done = 0;
    while (done < n) {
      const ssize_t part = pread(fd_, scratch + done, n - done, static_cast<off_t>(offset + done));
      if (part < 0 && errno == EINTR) continue;
      if (part < 0) return ErrorOfErrno(path_);
      if (part == 0) break;
      done += static_cast<size_t>(part);
    }
    *result = Slice(scratch, done);
    return leveldb::Status::OK();
  }

 private:
  const std::string path_;
  const int fd_;
  const bool cold_;
};

class LevelEnv final : public leveldb::EnvWrapper {
 public:
  LevelEnv(std::unique_ptr<leveldb::Env> target, const BackendOptions& options, WalOrder* order)
      : EnvWrapper(target ? target.get() : leveldb::Env::Default()),
        owned_(std::move(target)),
        directories_(options.fault_fs),
        cold_(options.profile == Profile::kCold),
        order_(order) {}

  leveldb::Status GetChildren(const std::string& path, std::vector<std::string>* names) override {
    const leveldb::Status s = EnvWrapper::GetChildren(path, names);
    std::erase_if(*names, IsForeignLog);
    return s;
  }

  leveldb::Status NewWritableFile(const std::string& path,
                                  leveldb::WritableFile** result) override {
    const bool is_wal = IsWalPath(path);
    if (const Status status = is_wal ? order_->SyncOpen() : Status(); !status.ok())
      return ToLevel(status);
    leveldb::WritableFile* created = nullptr;
    const leveldb::Status s = EnvWrapper::NewWritableFile(path, &created);
    if (!s.ok()) return s;
    std::unique_ptr<leveldb::WritableFile> file(created);
    if (const Status status = directories_.SyncParent(path); !status.ok()) return ToLevel(status);
    if (!owned_) file = std::make_unique<LevelSystemWriter>(std::move(file), path);
    if (is_wal) file = std::make_unique<OrderedWal>(std::move(file), path, order_);
    *result = file.release();
    return s;
  }

  leveldb::Status NewRandomAccessFile(const std::string& path,
                                      leveldb::RandomAccessFile** result) override {
    if (owned_) return EnvWrapper::NewRandomAccessFile(path, result);
    const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
    if (fd < 0) return ErrorOfErrno(path);
    *result = std::make_unique<ReadFile>(path, fd, cold_).release();
    return leveldb::Status::OK();
  }

  leveldb::Status RenameFile(const std::string& from, const std::string& to) override {
    const leveldb::Status s = EnvWrapper::RenameFile(from, to);
    return s.ok() ? ToLevel(directories_.SyncParent(to)) : s;
  }

 private:
  std::unique_ptr<leveldb::Env> owned_;
  const Directories directories_;
  const bool cold_;
  WalOrder* const order_;
};

}  // namespace

std::unique_ptr<leveldb::Env> NewLevelEnv(const BackendOptions& options, WalOrder* order) {
  return std::make_unique<LevelEnv>(
      options.fault_fs != nullptr ? NewLevelFaultEnv(options.fault_fs) : nullptr, options, order);
}

Status FromLevel(const leveldb::Status& s) {
  if (s.ok()) return {};
  const std::string text = "leveldb: " + s.ToString();
  if (s.IsNotFound()) return {StatusCode::kNotFound, text};
  if (s.IsCorruption()) return {StatusCode::kCorruption, text};
  if (s.IsNotSupportedError() || s.IsInvalidArgument()) return {StatusCode::kInvalidArgument, text};
  if (SaysNoSpace(text)) return {StatusCode::kNoSpace, text};
  return {StatusCode::kIo, text};
}

leveldb::Status ToLevel(const Status& status) {
  const std::string text(status.message());
  switch (status.code()) {
    case StatusCode::kOk:
      return leveldb::Status::OK();
    case StatusCode::kNotFound:
      return leveldb::Status::NotFound(text);
    case StatusCode::kCorruption:
      return leveldb::Status::Corruption(text);
    case StatusCode::kInvalidArgument:
      return leveldb::Status::InvalidArgument(text);
    default:
      return leveldb::Status::IOError(text);
  }
}

// --- fault injection ---

namespace {

class FaultReader final : public leveldb::RandomAccessFile, public leveldb::SequentialFile {
 public:
  FaultReader(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle)
      : fault_fs_(fault_fs), handle_(std::move(handle)) {}

  leveldb::Status Read(uint64_t offset, size_t n, Slice* result, char* scratch) const override {
    const auto read = fault_fs_->Read(handle_, offset, n, scratch);
    if (!read.ok()) return ToLevel(read.status());
    *result = Slice(scratch, *read);
    return leveldb::Status::OK();
  }
  leveldb::Status Read(size_t n, Slice* result, char* scratch) override {
    const leveldb::Status s = Read(position_, n, result, scratch);
    if (s.ok()) position_ += result->size();
    return s;
  }
  leveldb::Status Skip(uint64_t n) override {
    position_ += n;
    return leveldb::Status::OK();
  }

 private:
  FaultInjectionFs* fault_fs_;
  FaultInjectionFs::Handle handle_;
  uint64_t position_ = 0;
};

class FaultWriter final : public leveldb::WritableFile {
 public:
  FaultWriter(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle)
      : fault_fs_(fault_fs), handle_(std::move(handle)) {}

  leveldb::Status Append(const Slice& data) override {
    return ToLevel(fault_fs_->Append(handle_, {data.data(), data.size()}));
  }
  leveldb::Status Close() override { return leveldb::Status::OK(); }
  leveldb::Status Flush() override { return leveldb::Status::OK(); }
  leveldb::Status Sync() override { return ToLevel(fault_fs_->Sync(handle_)); }

 private:
  FaultInjectionFs* fault_fs_;
  FaultInjectionFs::Handle handle_;
};

class FaultEnv final : public leveldb::EnvWrapper {
 public:
  explicit FaultEnv(FaultInjectionFs* fault_fs)
      : EnvWrapper(leveldb::Env::Default()), fault_fs_(fault_fs), session_(fault_fs->session()) {}

  leveldb::Status NewSequentialFile(const std::string& path,
                                    leveldb::SequentialFile** result) override {
    return OpenReader(path, result);
  }
  leveldb::Status NewRandomAccessFile(const std::string& path,
                                      leveldb::RandomAccessFile** result) override {
    return OpenReader(path, result);
  }
  leveldb::Status NewWritableFile(const std::string& path,
                                  leveldb::WritableFile** result) override {
    return MakeWriter(fault_fs_->Create(session_, path), result);
  }
  leveldb::Status NewAppendableFile(const std::string& path,
                                    leveldb::WritableFile** result) override {
    return MakeWriter(fault_fs_->Open(session_, path), result);
  }
  bool FileExists(const std::string& path) override { return fault_fs_->Exists(session_, path); }
  leveldb::Status GetChildren(const std::string& path, std::vector<std::string>* result) override {
    auto names = fault_fs_->List(session_, path);
    if (!names.ok()) return ToLevel(names.status());
    *result = std::move(names).value();
    return leveldb::Status::OK();
  }
  leveldb::Status RemoveFile(const std::string& path) override {
    return ToLevel(fault_fs_->Remove(session_, path));
  }
  leveldb::Status GetFileSize(const std::string& path, uint64_t* size) override {
    const auto handle = fault_fs_->Open(session_, path);
    if (!handle.ok()) return ToLevel(handle.status());
    const auto found = fault_fs_->Size(*handle);
    if (!found.ok()) return ToLevel(found.status());
    *size = *found;
    return leveldb::Status::OK();
  }
  leveldb::Status RenameFile(const std::string& from, const std::string& to) override {
    return ToLevel(fault_fs_->Rename(session_, from, to));
  }

 private:
  template <typename Reader>
  leveldb::Status OpenReader(const std::string& path, Reader** result) {
    auto handle = fault_fs_->Open(session_, path);
    if (!handle.ok()) return ToLevel(handle.status());
    *result = std::make_unique<FaultReader>(fault_fs_, std::move(handle).value()).release();
    return leveldb::Status::OK();
  }
  leveldb::Status MakeWriter(Result<FaultInjectionFs::Handle> handle,
                             leveldb::WritableFile** result) {
    if (!handle.ok()) return ToLevel(handle.status());
    *result = std::make_unique<FaultWriter>(fault_fs_, std::move(handle).value()).release();
    return leveldb::Status::OK();
  }

  FaultInjectionFs* fault_fs_;
  uint64_t session_;
};

}  // namespace

std::unique_ptr<leveldb::Env> NewLevelFaultEnv(FaultInjectionFs* fault_fs) {
  return std::make_unique<FaultEnv>(fault_fs);
}

}  // namespace kiwi::storage
