#include "storage/kv/backend_files.h"

#include <spdlog/fmt/fmt.h>

#include <map>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/crc32c.h"
#include "base/mutex.h"
#include "base/random.h"
#include "storage/fs/disk_files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/file_database.h"

namespace kiwi::storage {
namespace {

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
  std::string bytes(kLinkBytesMax, '\0');
  KIWI_ASSIGN_OR_RETURN(const size_t size, file->Read(0, bytes.size(), bytes.data()));
  bytes.resize(size);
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
    (void)CreateDirectories(OptionsOf(link).path);  // The engine reports a folder that is missing.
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

  // Closes an idle database. The next Open then reads and checks the engine's own files, too.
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

  // Removes the databases that no link names, such as those left by a crash. The links must be
  // durable. This is not done on opening, where a damaged link would cause its intact database to
  // be deleted.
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
      if (!folder.ok()) return;  // This file may name any database.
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
