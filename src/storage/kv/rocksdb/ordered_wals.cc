#include <memory>
#include <string>
#include <utility>

#include "storage/kv/rocksdb/files.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {
namespace {

using rocksdb::DataVerificationInfo;
using rocksdb::FileOptions;
using rocksdb::FSWritableFile;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

class OrderedWal final : public rocksdb::FSWritableFileOwnerWrapper, public WalOrder::File {
 public:
  OrderedWal(std::unique_ptr<FSWritableFile> target, std::string_view path,
             std::shared_ptr<WalOrder> order)
      : FSWritableFileOwnerWrapper(std::move(target)), File(path), order_(std::move(order)) {
    order_->Add(this);
  }
  ~OrderedWal() override { order_->Remove(this); }

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* dbg) override {
    IOStatus s = target()->Append(data, options, dbg);
    Appended(data.size());
    return s;
  }
  IOStatus Append(const Slice& data, const IOOptions& options, const DataVerificationInfo& info,
                  IODebugContext* dbg) override {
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
    if (s.ok()) *result = std::make_unique<OrderedWal>(std::move(file), path, order_);
    return s;
  }

  // RocksDB renames CURRENT before the name of the MANIFEST in it is durable.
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
  // Shared with the files, which RocksDB may close late.
  std::shared_ptr<WalOrder> order_;
};

}  // namespace

std::shared_ptr<rocksdb::FileSystem> NewRocksOrderedWals(
    const std::shared_ptr<rocksdb::FileSystem>& target, std::shared_ptr<WalOrder> order) {
  return std::make_shared<OrderedWals>(target, std::move(order));
}

}  // namespace kiwi::storage
