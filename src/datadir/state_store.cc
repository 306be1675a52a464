#include "datadir/state_store.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string_view>

#include "base/fields.h"
#include "base/log.h"
#include "base/random.h"
#include "keyspace/checkpoint_file.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/backend_files.h"

namespace kiwi::datadir {

// --- The Raft part of a checkpoint ---

namespace {

constexpr uint64_t kHostFormat = 1;

}  // namespace

std::string EncodeCheckpointHost(const CheckpointHost& host) {
  return Encode(kHostFormat) + Encode(host);
}

Result<CheckpointHost> DecodeCheckpointHost(uint64_t applied_index, std::string_view bytes) {
  CheckpointHost host{.meta = {.index = applied_index}};
  uint64_t format = 0;
  if (Get(&bytes, &format) && format == kHostFormat && Get(&bytes, &host)) return host;
  return Status(StatusCode::kCorruption, "checkpoint with an unreadable Raft part");
}

Result<std::string> ReadMetadata(const keyspace::CheckpointFile& file) {
  KIWI_ASSIGN_OR_RETURN(const auto runs, file.Runs());
  for (const keyspace::CheckpointFile::Run& run : runs) {
    if (run.kind == keyspace::BlockKind::kMetadata) return file.ReadAll(run);
  }
  return std::string();
}

// --- State directories ---

namespace {

constexpr std::string_view kStagedPrefix = "state-";
constexpr size_t kStagedDigits = 16;
constexpr char kUnfinishedDivergedName[] = "diverged.new";
constexpr char kEvidenceName[] = "diverged.checkpoint";

}  // namespace

std::string NewStateDirName() { return fmt::format("{}{:016x}", kStagedPrefix, EntropySeed()); }

bool IsStateDirName(const std::string& name) {
  if (name == kFirstStateDir) return true;
  return name.starts_with(kStagedPrefix) && name.size() == kStagedPrefix.size() + kStagedDigits &&
         name.find_first_not_of("0123456789abcdef", kStagedPrefix.size()) == std::string::npos;
}

std::vector<std::string> ListStateDirs(const std::string& data_dir) {
  std::vector<std::string> names = storage::NamesIn(data_dir);
  std::erase_if(names, [&](const std::string& name) {
    return !IsStateDirName(name) || !storage::IsDirectory(data_dir + "/" + name);
  });
  return names;
}

Status RemoveStateDir(const std::string& data_dir, const std::string& name) {
  KIWI_CHECK(IsStateDirName(name), "only directories of checkpoints are removed");
  return storage::RemoveAll(data_dir + "/" + name);
}

Result<std::shared_ptr<StateStore>> StateStore::Open(const StateOptions& options,
                                                     const std::string& name) {
  std::shared_ptr<StateStore> store(new StateStore(options, name));
  const std::string path = options.data_dir + "/" + name;
  if (options.scratch) {
    store->stored_ = storage::OpenScratchFiles(options.data_dir);
  } else if (std::optional<storage::BackendOptions> backend = options.backend) {
    backend->path = path;
    backend->fault_fs = options.fault_fs;
    KIWI_ASSIGN_OR_RETURN(store->stored_, storage::OpenBackendFiles(*backend));
  } else {
    KIWI_ASSIGN_OR_RETURN(store->stored_, storage::OpenFiles(path, options.fault_fs));
  }
  store->files_ = store->FilesFor(storage::FileRole::kCheckpoint);
  store->watch_.emplace(path);
  store->diverged_ = store->stored_->Open(kDivergedName).status().code() != StatusCode::kNotFound;
  return store;
}

StateStore::~StateStore() {
  files_.reset();
  stored_.reset();
  if (!retired_.load() || options_.scratch) return;
  if (const Status status = RemoveStateDir(options_.data_dir, name_); !status.ok()) {
    KIWI_LOG(kWarn, "cannot remove an old state directory, the next start tries again error=\"{}\"",
             status.ToString());
  }
}

std::unique_ptr<storage::Files> StateStore::FilesFor(storage::FileRole role) const {
  return storage::WithEncryption(stored_, options_.keys, {role, options_.owner});
}

Status StateStore::SyncDiverged() {
  MutexLock lock(mark_mu_);
  if (!diverged()) return stored_->Remove(kDivergedName);
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<storage::FileWriter> file,
                        stored_->Create(kUnfinishedDivergedName));
  KIWI_RETURN_IF_ERROR(file->Sync());
  return stored_->Replace(kUnfinishedDivergedName, kDivergedName);
}

Result<std::string> StateStore::KeepEvidence() const {
  if (options_.scratch) return Status(StatusCode::kUnavailable, "this node stores nothing on disk");
  const std::string dir = options_.data_dir + "/";
  const std::string state = dir + name_ + "/";
  const std::string link = dir + kEvidenceName;
  KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(options_.data_dir, nullptr));
  // With a storage backend, the checkpoint file holds only the name of a database folder, so that
  // folder must be linked too.
  const auto database = [&files] {
    const Result<std::string> folder = storage::DatabaseFolderOf(*files, kEvidenceName);
    return folder.ok() ? *folder : std::string();
  };
  if (const std::string earlier = database(); !earlier.empty()) {
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(dir + earlier));
  }
  KIWI_RETURN_IF_ERROR(storage::RemoveAll(link));
  KIWI_RETURN_IF_ERROR(storage::LinkAll(state + keyspace::kCheckpointName, link));
  if (const std::string folder = database(); !folder.empty()) {
    KIWI_RETURN_IF_ERROR(storage::LinkAll(state + folder, dir + folder));
  }
  return link;
}

uint64_t StateStore::disk_bytes() const {
  const auto file = stored_->Open(keyspace::kCheckpointName);
  return file.ok() ? (*file)->size() : 0;
}

Status StateStore::RestoreFolder() const {
  const std::string path = options_.data_dir + "/" + name_;
  if (storage::IsDirectory(path)) return {};
  // Never recreate the data directory itself. On its next start, the server would find it empty and
  // take itself for a new node.
  if (!storage::IsDirectory(options_.data_dir))
    return {StatusCode::kIo, options_.data_dir + " is missing"};
  return storage::CreateDirectories(path);
}

}  // namespace kiwi::datadir
