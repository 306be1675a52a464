#include "storage/kv/backend_files.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdint>
#include <cstring>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/backend.h"
#include "storage/kv/factory.h"

namespace kiwi::storage {
namespace {

// --- the database of one file ---

// A database that stores a single file, as numbered rows of bytes plus one key for the file's size.
// The database stays open as long as it has a reader or a writer. Thread-safe.
class FileDatabase : public std::enable_shared_from_this<FileDatabase> {
 public:
  static Result<std::shared_ptr<FileDatabase>> Create(const BackendOptions& options);
  // Returns kCorruption if the database is damaged or missing, or its file was never synced.
  static Result<std::shared_ptr<FileDatabase>> Open(const BackendOptions& options);
  // Removes a database that is not open, ignoring errors.
  static void Destroy(const BackendOptions& options);
  // Calls Files::DropCache for all files of a database.
  static void DropCache(const BackendOptions& options);

  ~FileDatabase();
  FileDatabase(const FileDatabase&) = delete;
  FileDatabase& operator=(const FileDatabase&) = delete;

  // Returns the file's only writer. Call it once, after Create.
  std::unique_ptr<FileWriter> NewWriter();
  // The reader sees the bytes that were synced before this call.
  std::unique_ptr<FileReader> NewReader();
  // Makes the destructor remove the database.
  void Retire() { retired_ = true; }

 private:
  class Writer;
  class Reader;

  FileDatabase(BackendOptions options, std::unique_ptr<Backend> backend);
  Status Put(std::string_view key, std::string_view value);
  Status Get(std::string_view key, std::string* value) const;

  const BackendOptions options_;
  std::unique_ptr<Backend> backend_;
  std::atomic<uint64_t> synced_bytes_{0};
  std::atomic<bool> retired_{false};
};

constexpr size_t kFileRowBytes = 128 << 10;
constexpr uint64_t kUnsyncedRowsMax = 16;
// The key that stores the file's size. It is written last and sorts after all row keys, so all keys
// are written in order and the engine never has to merge tables.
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
  // Files::Remove frees the space in small steps, so that other syncs on the disk do not stall.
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

// --- links ---

constexpr std::string_view kLinkMagic = "KIWI-LINK";
constexpr size_t kLinkBytesMax = 256;
constexpr char kUnfinishedLinkName[] = "link.new";
constexpr std::string_view kDatabaseFolderPrefix = "db-";

struct DatabaseLink {
  std::string engine;
  std::string folder;  // empty for a plain file
};

std::string EncodeDatabaseLink(const DatabaseLink& link) {
  std::string out(kLinkMagic);
  PutLengthPrefixed(&out, link.engine);
  PutLengthPrefixed(&out, link.folder);
  PutFixed<uint32_t>(&out, ExtendCrc32c(0, out));
  return out;
}

Result<DatabaseLink> ReadDatabaseLink(const Files& directory, const std::string& name) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<FileReader> file, directory.Open(name));
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, file->ReadUpTo(0, kLinkBytesMax));
  if (!bytes.starts_with(kLinkMagic)) return DatabaseLink();
  std::string_view in = std::string_view(bytes).substr(kLinkMagic.size());
  std::string_view engine;
  std::string_view folder;
  if (GetLengthPrefixed(&in, &engine) && GetLengthPrefixed(&in, &folder) &&
      folder.starts_with(kDatabaseFolderPrefix) && folder.find('/') == std::string_view::npos) {
    DatabaseLink link{.engine = std::string(engine), .folder = std::string(folder)};
    if (EncodeDatabaseLink(link) == bytes) return link;
  }
  return Status(StatusCode::kCorruption, "the file " + name + " is a damaged link to a database");
}

class BackendFiles final : public Files {
 public:
  BackendFiles(BackendOptions options, std::unique_ptr<Files> links)
      : options_(std::move(options)), links_(std::move(links)) {}

  Result<std::unique_ptr<FileWriter>> Create(const std::string& name) override {
    MutexLock changing(change_mu_);
    const DatabaseLink link{
        .engine = options_.name,
        .folder = fmt::format("{}{:016x}", kDatabaseFolderPrefix, EntropySeed())};
    // Errors can be ignored here, because opening the engine below would then fail too.
    (void)CreateDirectories(OptionsOf(link).path);
    if (const Status status = WriteLink(name, link); !status.ok()) {
      (void)RemoveAll(OptionsOf(link).path);
      return status;
    }
    RemoveUnlinked();
    KIWI_ASSIGN_OR_RETURN(const auto database, FileDatabase::Create(OptionsOf(link)));
    MutexLock lock(mu_);
    open_[link.folder] = database;
    return database->NewWriter();
  }

  Result<std::unique_ptr<FileReader>> Open(const std::string& name) const override {
    MutexLock lock(mu_);  // Keeps the database from being retired while its link is read.
    KIWI_ASSIGN_OR_RETURN(const DatabaseLink link, ReadDatabaseLink(*links_, name));
    if (link.folder.empty()) return links_->Open(name);
    if (!open_.contains(link.folder)) {
      KIWI_ASSIGN_OR_RETURN(auto database, FileDatabase::Open(OptionsOf(link)));
      open_[link.folder] = std::move(database);
    }
    return open_[link.folder]->NewReader();
  }

  Status Replace(const std::string& from, const std::string& to) override {
    MutexLock changing(change_mu_);
    KIWI_RETURN_IF_ERROR(links_->Replace(from, to));
    RemoveUnlinked();
    return {};
  }

  Status Remove(const std::string& name) override {
    MutexLock changing(change_mu_);
    const Result<std::string> folder = DatabaseFolderOf(*links_, name);
    KIWI_RETURN_IF_ERROR(links_->Remove(name));
    if (folder.ok() && !folder->empty()) RemoveDatabase(*folder);
    return {};
  }

  // Closes the file's database if it is idle, so that the next Open also rereads and checks the
  // engine's own files.
  void DropCache(const std::string& name) override {
    MutexLock lock(mu_);
    links_->DropCache(name);
    const Result<DatabaseLink> link = ReadDatabaseLink(*links_, name);
    if (!link.ok() || link->folder.empty()) return;
    const auto found = open_.find(link->folder);
    if (found != open_.end() && found->second.use_count() == 1) open_.erase(found);
    FileDatabase::DropCache(OptionsOf(*link));
  }

 private:
  BackendOptions OptionsOf(const DatabaseLink& link) const {
    BackendOptions options = options_;
    options.name = link.engine;
    options.path += "/" + link.folder;
    return options;
  }

  Status WriteLink(const std::string& name, const DatabaseLink& link) KIWI_REQUIRES(change_mu_) {
    KIWI_ASSIGN_OR_RETURN(const auto file, links_->Create(kUnfinishedLinkName));
    KIWI_RETURN_IF_ERROR(file->Append(EncodeDatabaseLink(link)));
    KIWI_RETURN_IF_ERROR(file->Sync());
    return links_->Replace(kUnfinishedLinkName, name);
  }

  // Removes the databases that no link refers to, such as those left by a crash. All links must be
  // durable before this call. OpenBackendFiles does not call this, because an intact database would
  // then be deleted just because its link is damaged.
  void RemoveUnlinked() KIWI_REQUIRES(change_mu_) {
    std::set<std::string> unlinked;
    for (std::string& name : NamesIn(options_.path)) {
      if (name.starts_with(kDatabaseFolderPrefix)) unlinked.insert(std::move(name));
    }
    const auto names = DiskFiles(options_.path, options_.fault_fs).List();
    if (!names.ok()) return;
    for (const std::string& name : *names) {
      if (name.starts_with(kDatabaseFolderPrefix)) continue;
      const Result<std::string> folder = DatabaseFolderOf(*links_, name);
      if (!folder.ok()) return;  // Remove nothing: the unreadable link could refer to any database.
      unlinked.erase(*folder);
    }
    for (const std::string& folder : unlinked) RemoveDatabase(folder);
  }

  // Removes the database now, or when its last reader or writer is destroyed.
  void RemoveDatabase(const std::string& folder) KIWI_REQUIRES(change_mu_) KIWI_EXCLUDES(mu_) {
    std::erase_if(retired_, [](const auto& entry) { return entry.second.expired(); });
    std::shared_ptr<FileDatabase> database;
    {
      MutexLock lock(mu_);
      if (auto entry = open_.extract(folder)) database = std::move(entry.mapped());
    }
    if (database != nullptr) {
      database->Retire();
      retired_[folder] = database;
    } else if (!retired_.contains(folder)) {
      FileDatabase::Destroy(OptionsOf({.engine = options_.name, .folder = folder}));
    }
  }

  const BackendOptions options_;
  const std::unique_ptr<Files> links_;

  Mutex change_mu_;  // Serialises changes of the links. Taken before mu_.
  std::map<std::string, std::weak_ptr<FileDatabase>> retired_ KIWI_GUARDED_BY(change_mu_);

  mutable Mutex mu_;
  mutable std::map<std::string, std::shared_ptr<FileDatabase>> open_ KIWI_GUARDED_BY(mu_);
};

}  // namespace

Result<std::unique_ptr<Files>> OpenBackendFiles(const BackendOptions& options) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Files> links, OpenFiles(options.path, options.fault_fs));
  return std::unique_ptr<Files>(std::make_unique<BackendFiles>(options, std::move(links)));
}

Result<std::string> DatabaseFolderOf(const Files& directory, const std::string& name) {
  KIWI_ASSIGN_OR_RETURN(DatabaseLink link, ReadDatabaseLink(directory, name));
  return std::move(link.folder);
}

}  // namespace kiwi::storage
