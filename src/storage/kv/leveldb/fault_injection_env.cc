#include <utility>
#include <vector>

#include "storage/fs/filesystem.h"
#include "storage/kv/leveldb/env.h"

namespace kiwi::storage {
namespace {

using leveldb::Slice;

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
  leveldb::Status Sync() override {
    // As in LevelDB's POSIX environment, make file names durable before the MANIFEST refers to
    // them.
    if (FileName(handle_.path).starts_with("MANIFEST")) {
      const Status status = fault_fs_->SyncDirectory(handle_.session, ParentPath(handle_.path));
      if (!status.ok()) return ToLevel(status);
    }
    return ToLevel(fault_fs_->Sync(handle_));
  }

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
