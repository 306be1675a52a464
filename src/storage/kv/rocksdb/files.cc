#include "storage/kv/rocksdb/files.h"

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/fs/file_faults.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {

// --- ordered write-ahead logs ---

namespace {

using rocksdb::DataVerificationInfo;
using rocksdb::FileOptions;
using rocksdb::FSWritableFile;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;

class RocksOrderedWal final : public rocksdb::FSWritableFileOwnerWrapper, public WalOrder::File {
 public:
  RocksOrderedWal(std::unique_ptr<FSWritableFile> target, std::string_view path,
                  std::shared_ptr<WalOrder> order)
      : FSWritableFileOwnerWrapper(std::move(target)), File(path), order_(std::move(order)) {
    order_->Add(this);
  }
  ~RocksOrderedWal() override { order_->Remove(this); }

  IOStatus Append(const rocksdb::Slice& data, const IOOptions& options,
                  IODebugContext* dbg) override {
    IOStatus s = target()->Append(data, options, dbg);
    Appended(data.size());
    return s;
  }
  IOStatus Append(const rocksdb::Slice& data, const IOOptions& options,
                  const DataVerificationInfo& info, IODebugContext* dbg) override {
    IOStatus s = target()->Append(data, options, info, dbg);
    Appended(data.size());
    return s;
  }
  IOStatus Sync(const IOOptions& options, IODebugContext* dbg) override {
    const uint64_t covered = size();
    IOStatus s = target()->Sync(options, dbg);
    if (s.ok()) Synced(covered);
    return s;
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* dbg) override {
    const uint64_t covered = size();
    IOStatus s = target()->Fsync(options, dbg);
    if (s.ok()) Synced(covered);
    return s;
  }
  IOStatus Close(const IOOptions& options, IODebugContext* dbg) override {
    order_->Remove(this);
    return target()->Close(options, dbg);
  }
  Status SyncForSuccessor() override {
    const IOStatus s = Sync(IOOptions(), nullptr);
    if (s.ok()) return {};
    return {s.IsNoSpace() ? StatusCode::kNoSpace : StatusCode::kIo, s.ToString()};
  }

 private:
  std::shared_ptr<WalOrder> order_;
};

class OrderedWals final : public rocksdb::FileSystemWrapper {
 public:
  OrderedWals(const std::shared_ptr<rocksdb::FileSystem>& target, std::shared_ptr<WalOrder> order)
      : FileSystemWrapper(target), order_(std::move(order)) {}
  const char* Name() const override { return "kiwi-ordered-wals"; }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* dbg) override {
    if (!IsWalPath(path)) return target_->NewWritableFile(path, options, result, dbg);
    if (Status status = order_->SyncOpen(); !status.ok()) {
      const std::string text = status.ToString();
      return status.code() == StatusCode::kNoSpace ? IOStatus::NoSpace(text)
                                                   : IOStatus::IOError(text);
    }
    std::unique_ptr<FSWritableFile> file;
    IOStatus s = target_->NewWritableFile(path, options, &file, dbg);
    if (s.ok()) *result = std::make_unique<RocksOrderedWal>(std::move(file), path, order_);
    return s;
  }

  IOStatus GetChildren(const std::string& path, const IOOptions& options,
                       std::vector<std::string>* names, IODebugContext* dbg) override {
    IOStatus s = target_->GetChildren(path, options, names, dbg);
    std::erase_if(*names, IsForeignLog);
    return s;
  }

  // Syncs the directory first, because RocksDB would otherwise install CURRENT before the name of
  // its MANIFEST is durable.
  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& options,
                      IODebugContext* dbg) override {
    IOStatus s;
    if (to.ends_with("/CURRENT")) {
      std::unique_ptr<rocksdb::FSDirectory> directory;
      s = target_->NewDirectory(to.substr(0, to.rfind('/')), options, &directory, dbg);
      if (s.ok()) s = directory->Fsync(options, dbg);
    }
    return s.ok() ? target_->RenameFile(from, to, options, dbg) : s;
  }

 private:
  // Shared with the open files, because RocksDB may close them after this object is destroyed.
  std::shared_ptr<WalOrder> order_;
};

}  // namespace

std::shared_ptr<rocksdb::FileSystem> NewRocksOrderedWals(
    const std::shared_ptr<rocksdb::FileSystem>& target, std::shared_ptr<WalOrder> order) {
  return std::make_shared<OrderedWals>(target, std::move(order));
}

// --- fault injection ---

namespace {

using rocksdb::FSRandomAccessFile;
using rocksdb::FSSequentialFile;

IOStatus ToRocks(const Status& status) {
  switch (status.code()) {
    case StatusCode::kOk:
      return IOStatus::OK();
    case StatusCode::kNotFound:
      return IOStatus::PathNotFound(std::string(status.message()));
    case StatusCode::kNoSpace:
      return IOStatus::NoSpace(std::string(status.message()));
    case StatusCode::kInvalidArgument:
      return IOStatus::NotSupported(std::string(status.message()));
    default:
      return IOStatus::IOError(std::string(status.message()));
  }
}

class RocksSystemWriter final : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  RocksSystemWriter(std::unique_ptr<FSWritableFile> target, std::string path)
      : FSWritableFileOwnerWrapper(std::move(target)), path_(std::move(path)) {}

  IOStatus Append(const rocksdb::Slice& data, const IOOptions& options,
                  IODebugContext* dbg) override {
    const Status injected = InjectIntoGrowth(path_, data.size());
    return injected.ok() ? target()->Append(data, options, dbg) : ToRocks(injected);
  }
  // The operating system has no use for the checksum.
  IOStatus Append(const rocksdb::Slice& data, const IOOptions& options,
                  const DataVerificationInfo& /*info*/, IODebugContext* dbg) override {
    return Append(data, options, dbg);
  }
  IOStatus Sync(const IOOptions& options, IODebugContext* dbg) override {
    const Status injected = InjectIntoSync(path_);
    return injected.ok() ? target()->Sync(options, dbg) : ToRocks(injected);
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* dbg) override {
    const Status injected = InjectIntoSync(path_);
    return injected.ok() ? target()->Fsync(options, dbg) : ToRocks(injected);
  }

 private:
  const std::string path_;
};

class RocksSystemReader final : public rocksdb::FSRandomAccessFileOwnerWrapper {
 public:
  RocksSystemReader(std::unique_ptr<FSRandomAccessFile> target, std::string path, bool cold)
      : FSRandomAccessFileOwnerWrapper(std::move(target)), path_(std::move(path)), cold_(cold) {}

  IOStatus Read(uint64_t offset, size_t n, const IOOptions& options, rocksdb::Slice* result,
                char* scratch, IODebugContext* dbg) const override {
    InjectIntoRead(path_, cold_);
    return target()->Read(offset, n, options, result, scratch, dbg);
  }
  IOStatus MultiRead(rocksdb::FSReadRequest* requests, size_t count, const IOOptions& options,
                     IODebugContext* dbg) override {
    InjectIntoRead(path_, cold_);
    return target()->MultiRead(requests, count, options, dbg);
  }

 private:
  const std::string path_;
  const bool cold_;
};

class RocksSystemFiles final : public rocksdb::FileSystemWrapper {
 public:
  explicit RocksSystemFiles(bool cold) : FileSystemWrapper(Default()), cold_(cold) {}
  const char* Name() const override { return "kiwi-system-files"; }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* dbg) override {
    IOStatus s = target_->NewWritableFile(path, options, result, dbg);
    if (s.ok()) *result = std::make_unique<RocksSystemWriter>(std::move(*result), path);
    return s;
  }
  IOStatus NewRandomAccessFile(const std::string& path, const FileOptions& options,
                               std::unique_ptr<FSRandomAccessFile>* result,
                               IODebugContext* dbg) override {
    IOStatus s = target_->NewRandomAccessFile(path, options, result, dbg);
    if (s.ok()) *result = std::make_unique<RocksSystemReader>(std::move(*result), path, cold_);
    return s;
  }

 private:
  const bool cold_;
};

class RocksFaultReader final : public FSRandomAccessFile, public FSSequentialFile {
 public:
  RocksFaultReader(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle)
      : fault_fs_(fault_fs), handle_(std::move(handle)) {}

  IOStatus Read(uint64_t offset, size_t n, const IOOptions&, rocksdb::Slice* result, char* scratch,
                IODebugContext*) const override {
    const auto read = fault_fs_->Read(handle_, offset, n, scratch);
    if (!read.ok()) return ToRocks(read.status());
    *result = rocksdb::Slice(scratch, *read);
    return IOStatus::OK();
  }
  IOStatus Read(size_t n, const IOOptions& options, rocksdb::Slice* result, char* scratch,
                IODebugContext* dbg) override {
    IOStatus s = Read(position_, n, options, result, scratch, dbg);
    if (s.ok()) position_ += result->size();
    return s;
  }
  IOStatus Skip(uint64_t n) override {
    position_ += n;
    return IOStatus::OK();
  }
  bool use_direct_io() const override { return false; }
  size_t GetRequiredBufferAlignment() const override { return 1; }
  IOStatus InvalidateCache(size_t, size_t) override { return IOStatus::OK(); }
  rocksdb::Temperature GetTemperature() const override { return rocksdb::Temperature::kUnknown; }

 private:
  FaultInjectionFs* fault_fs_;
  FaultInjectionFs::Handle handle_;
  uint64_t position_ = 0;
};

class RocksFaultWriter final : public FSWritableFile {
 public:
  RocksFaultWriter(FaultInjectionFs* fault_fs, FaultInjectionFs::Handle handle)
      : fault_fs_(fault_fs), handle_(std::move(handle)) {}

  using FSWritableFile::Append;
  IOStatus Append(const rocksdb::Slice& data, const IOOptions&, IODebugContext*) override {
    return ToRocks(fault_fs_->Append(handle_, {data.data(), data.size()}));
  }
  IOStatus Truncate(uint64_t, const IOOptions&, IODebugContext*) override { return IOStatus::OK(); }
  IOStatus Close(const IOOptions&, IODebugContext*) override { return IOStatus::OK(); }
  IOStatus Flush(const IOOptions&, IODebugContext*) override { return IOStatus::OK(); }
  IOStatus Sync(const IOOptions&, IODebugContext*) override {
    return ToRocks(fault_fs_->Sync(handle_));
  }
  bool IsSyncThreadSafe() const override { return true; }
  uint64_t GetFileSize(const IOOptions&, IODebugContext*) override {
    const auto size = fault_fs_->Size(handle_);
    return size.ok() ? *size : 0;
  }

 private:
  FaultInjectionFs* fault_fs_;
  FaultInjectionFs::Handle handle_;
};

class FaultDirectory final : public rocksdb::FSDirectory {
 public:
  FaultDirectory(FaultInjectionFs* fault_fs, uint64_t session, std::string path)
      : fault_fs_(fault_fs), session_(session), path_(std::move(path)) {}
  IOStatus Fsync(const IOOptions&, IODebugContext*) override {
    return ToRocks(fault_fs_->SyncDirectory(session_, path_));
  }
  IOStatus Close(const IOOptions&, IODebugContext*) override { return IOStatus::OK(); }

 private:
  FaultInjectionFs* fault_fs_;
  uint64_t session_;
  std::string path_;
};

class RocksFaultFiles final : public rocksdb::FileSystemWrapper {
 public:
  explicit RocksFaultFiles(FaultInjectionFs* fault_fs)
      : FileSystemWrapper(rocksdb::FileSystem::Default()),
        fault_fs_(fault_fs),
        session_(fault_fs->session()) {}
  const char* Name() const override { return "kiwi-file-layer"; }

  IOStatus NewSequentialFile(const std::string& path, const FileOptions&,
                             std::unique_ptr<FSSequentialFile>* result, IODebugContext*) override {
    return OpenReader(path, result);
  }
  IOStatus NewRandomAccessFile(const std::string& path, const FileOptions&,
                               std::unique_ptr<FSRandomAccessFile>* result,
                               IODebugContext*) override {
    return OpenReader(path, result);
  }
  IOStatus NewWritableFile(const std::string& path, const FileOptions&,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext*) override {
    return MakeWriter(fault_fs_->Create(session_, path), result);
  }
  IOStatus ReopenWritableFile(const std::string& path, const FileOptions&,
                              std::unique_ptr<FSWritableFile>* result, IODebugContext*) override {
    return MakeWriter(fault_fs_->Open(session_, path), result);
  }
  IOStatus ReuseWritableFile(const std::string&, const std::string&, const FileOptions&,
                             std::unique_ptr<FSWritableFile>*, IODebugContext*) override {
    return IOStatus::NotSupported("ReuseWritableFile");
  }
  IOStatus NewRandomRWFile(const std::string&, const FileOptions&,
                           std::unique_ptr<rocksdb::FSRandomRWFile>*, IODebugContext*) override {
    return IOStatus::NotSupported("NewRandomRWFile");
  }
  IOStatus NewMemoryMappedFileBuffer(const std::string&,
                                     std::unique_ptr<rocksdb::MemoryMappedFileBuffer>*) override {
    return IOStatus::NotSupported("NewMemoryMappedFileBuffer");
  }
  IOStatus NewDirectory(const std::string& path, const IOOptions&,
                        std::unique_ptr<rocksdb::FSDirectory>* result, IODebugContext*) override {
    *result = std::make_unique<FaultDirectory>(fault_fs_, session_, path);
    return IOStatus::OK();
  }
  IOStatus FileExists(const std::string& path, const IOOptions& options,
                      IODebugContext* dbg) override {
    if (fault_fs_->Exists(session_, path)) return IOStatus::OK();
    bool is_directory = false;
    if (target_->IsDirectory(path, options, &is_directory, dbg).ok() && is_directory) {
      return IOStatus::OK();
    }
    return IOStatus::NotFound(path);
  }
  IOStatus GetChildren(const std::string& path, const IOOptions&, std::vector<std::string>* result,
                       IODebugContext*) override {
    auto names = fault_fs_->List(session_, path);
    if (!names.ok()) return ToRocks(names.status());
    *result = std::move(names).value();
    return IOStatus::OK();
  }
  IOStatus GetChildrenFileAttributes(const std::string& path, const IOOptions& options,
                                     std::vector<rocksdb::FileAttributes>* result,
                                     IODebugContext* dbg) override {
    // Bypass FileSystemWrapper, which would query the real file system. FileSystem's own
    // implementation calls this class's overrides.
    // NOLINTNEXTLINE(bugprone-parent-virtual-call)
    return FileSystem::GetChildrenFileAttributes(path, options, result, dbg);
  }
  IOStatus DeleteFile(const std::string& path, const IOOptions&, IODebugContext*) override {
    return ToRocks(fault_fs_->Remove(session_, path));
  }
  IOStatus Truncate(const std::string& path, size_t size, const IOOptions&,
                    IODebugContext*) override {
    const auto handle = fault_fs_->Open(session_, path);
    if (!handle.ok()) return ToRocks(handle.status());
    return ToRocks(fault_fs_->Truncate(*handle, size));
  }
  IOStatus GetFileSize(const std::string& path, const IOOptions&, uint64_t* size,
                       IODebugContext*) override {
    const auto handle = fault_fs_->Open(session_, path);
    if (!handle.ok()) return ToRocks(handle.status());
    const auto found = fault_fs_->Size(*handle);
    if (!found.ok()) return ToRocks(found.status());
    *size = *found;
    return IOStatus::OK();
  }
  IOStatus GetFileModificationTime(const std::string&, const IOOptions&, uint64_t* time,
                                   IODebugContext*) override {
    *time = 0;
    return IOStatus::OK();
  }
  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions&,
                      IODebugContext*) override {
    return ToRocks(fault_fs_->Rename(session_, from, to));
  }
  IOStatus LinkFile(const std::string&, const std::string&, const IOOptions&,
                    IODebugContext*) override {
    return IOStatus::NotSupported("LinkFile");
  }
  IOStatus NumFileLinks(const std::string&, const IOOptions&, uint64_t* count,
                        IODebugContext*) override {
    *count = 1;
    return IOStatus::OK();
  }
  IOStatus AreFilesSame(const std::string& a, const std::string& b, const IOOptions&, bool* same,
                        IODebugContext*) override {
    *same = a == b;
    return IOStatus::OK();
  }

 private:
  template <typename Reader>
  IOStatus OpenReader(const std::string& path, std::unique_ptr<Reader>* result) {
    auto handle = fault_fs_->Open(session_, path);
    if (!handle.ok()) return ToRocks(handle.status());
    *result = std::make_unique<RocksFaultReader>(fault_fs_, std::move(handle).value());
    return IOStatus::OK();
  }
  IOStatus MakeWriter(Result<FaultInjectionFs::Handle> handle,
                      std::unique_ptr<FSWritableFile>* result) {
    if (!handle.ok()) return ToRocks(handle.status());
    *result = std::make_unique<RocksFaultWriter>(fault_fs_, std::move(handle).value());
    return IOStatus::OK();
  }

  FaultInjectionFs* fault_fs_;
  uint64_t session_;
};

}  // namespace

std::shared_ptr<rocksdb::FileSystem> NewRocksSystemFiles(bool cold) {
  return std::make_shared<RocksSystemFiles>(cold);
}

std::shared_ptr<rocksdb::FileSystem> NewRocksFaultFiles(FaultInjectionFs* fault_fs) {
  return std::make_shared<RocksFaultFiles>(fault_fs);
}

}  // namespace kiwi::storage
