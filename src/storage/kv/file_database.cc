#include "storage/kv/file_database.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/function_ref.h"
#include "storage/fs/disk_files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/factory.h"

namespace kiwi::storage {
namespace {

constexpr size_t kFileRowBytes = 128 << 10;
constexpr uint64_t kUnsyncedRowsMax = 16;
// Sorts after all rows. So keys arrive in order, and the engine never has to merge tables.
constexpr std::string_view kFileSizeKey = "size";

std::string FileRowKey(uint64_t number) {
  std::string key = "r";
  PutBigEndian(&key, number);
  return key;
}

// Turns a read error into kCorruption if data are lost. The engines report a missing or unreadable
// file as a generic I/O error.
Status ClassifyReadError(const Status& error, const std::string& path) {
  const auto says = [&error](int number) {
    return error.message().find(std::strerror(number)) != std::string_view::npos;
  };
  const bool lost = error.code() == StatusCode::kNotFound || says(ENOENT) || says(EIO);
  if (!lost) return error.WithContext(path);
  return {StatusCode::kCorruption, path + " has lost data: " + std::string(error.message())};
}

void ForEachDatabaseFile(const BackendOptions& options,
                         FunctionRef<void(Files&, const std::string&)> visit) {
  const Result<std::vector<std::string>> names = DiskFiles(options.path, options.fault_fs).List();
  if (!names.ok()) return;
  const Result<std::unique_ptr<Files>> files = OpenFiles(options.path, options.fault_fs);
  if (!files.ok()) return;
  for (const std::string& name : *names) visit(**files, name);
}

}  // namespace

class FileDatabase::Writer final : public FileWriter {
 public:
  explicit Writer(std::shared_ptr<FileDatabase> database) : database_(std::move(database)) {}

  Status Append(std::string_view bytes) override {
    while (!bytes.empty()) {
      const size_t part = std::min(bytes.size(), kFileRowBytes - last_row_.size());
      last_row_.append(bytes.substr(0, part));
      bytes.remove_prefix(part);
      if (last_row_.size() < kFileRowBytes) break;
      KIWI_RETURN_IF_ERROR(database_->Put(FileRowKey(full_rows_), last_row_));
      ++full_rows_;
      last_row_.clear();
    }
    return {};
  }

  Status Sync() override {
    const uint64_t size = full_rows_ * kFileRowBytes + last_row_.size();
    std::string encoded;
    PutFixed(&encoded, size);
    if (!last_row_.empty()) KIWI_RETURN_IF_ERROR(database_->Put(FileRowKey(full_rows_), last_row_));
    KIWI_RETURN_IF_ERROR(database_->Put(kFileSizeKey, encoded));
    KIWI_RETURN_IF_ERROR(database_->backend_->Sync());
    database_->synced_bytes_ = size;
    return database_->backend_->Flush();
  }

  Status SyncPart() override {
    if (full_rows_ - synced_rows_ < kUnsyncedRowsMax) return {};
    synced_rows_ = full_rows_;
    return database_->backend_->Sync();
  }

 private:
  const std::shared_ptr<FileDatabase> database_;
  uint64_t full_rows_ = 0;
  uint64_t synced_rows_ = 0;
  std::string last_row_;
};

class FileDatabase::Reader final : public FileReader {
 public:
  explicit Reader(std::shared_ptr<FileDatabase> database)
      : database_(std::move(database)), size_(database_->synced_bytes_) {}

  uint64_t size() const override { return size_; }

  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    const size_t wanted = offset < size_ ? std::min<uint64_t>(size, size_ - offset) : 0;
    std::string row;
    for (size_t done = 0; done < wanted;) {
      KIWI_RETURN_IF_ERROR(database_->Get(FileRowKey((offset + done) / kFileRowBytes), &row));
      const size_t begin = (offset + done) % kFileRowBytes;
      if (begin >= row.size()) {
        return Status(StatusCode::kCorruption, database_->options_.path + " has a short row");
      }
      done += row.copy(out + done, wanted - done, begin);
    }
    return wanted;
  }

 private:
  const std::shared_ptr<FileDatabase> database_;
  const uint64_t size_;
};

FileDatabase::FileDatabase(BackendOptions options, std::unique_ptr<Backend> backend)
    : options_(std::move(options)), backend_(std::move(backend)) {}

FileDatabase::~FileDatabase() {
  backend_.reset();
  if (retired_) Destroy(options_);
}

Result<std::shared_ptr<FileDatabase>> FileDatabase::Create(const BackendOptions& options) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Backend> backend, OpenBackend(options));
  return std::shared_ptr<FileDatabase>(new FileDatabase(options, std::move(backend)));
}

Result<std::shared_ptr<FileDatabase>> FileDatabase::Open(const BackendOptions& options) {
  if (!Exists(options.path)) {
    return Status(StatusCode::kCorruption, options.path + " is missing");
  }
  Result<std::shared_ptr<FileDatabase>> database = Create(options);
  if (!database.ok()) return ClassifyReadError(database.status(), options.path);
  std::string encoded;
  KIWI_RETURN_IF_ERROR((*database)->Get(kFileSizeKey, &encoded));
  std::string_view in = encoded;
  uint64_t size = 0;
  if (!GetFixed(&in, &size)) return Status(StatusCode::kCorruption, options.path + " has no size");
  (*database)->synced_bytes_ = size;
  return database;
}

void FileDatabase::Destroy(const BackendOptions& options) {
  // Files::Remove frees the space in steps, which other syncs on the disk need not wait for.
  ForEachDatabaseFile(options,
                      [](Files& files, const std::string& name) { (void)files.Remove(name); });
  if (FaultInjectionFs* const fault_fs = options.fault_fs; fault_fs != nullptr) {
    (void)fault_fs->SyncDirectory(fault_fs->session(), options.path);
  }
  (void)RemoveAll(options.path);
}

void FileDatabase::DropCache(const BackendOptions& options) {
  ForEachDatabaseFile(options,
                      [](Files& files, const std::string& name) { files.DropCache(name); });
}

std::unique_ptr<FileWriter> FileDatabase::NewWriter() {
  return std::make_unique<Writer>(shared_from_this());
}

std::unique_ptr<FileReader> FileDatabase::NewReader() {
  return std::make_unique<Reader>(shared_from_this());
}

Status FileDatabase::Put(std::string_view key, std::string_view value) {
  const std::unique_ptr<WriteBatch> batch = backend_->NewBatch();
  batch->Put(key, value);
  return backend_->Write({}, batch.get());
}

Status FileDatabase::Get(std::string_view key, std::string* value) const {
  const Status status = backend_->Get({}, key, value);
  return status.ok() ? status : ClassifyReadError(status, options_.path);
}

}  // namespace kiwi::storage
