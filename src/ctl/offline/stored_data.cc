#include "ctl/offline/stored_data.h"

#include <fcntl.h>
#include <spdlog/fmt/fmt.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <optional>
#include <utility>
#include <vector>

#include "backup/location.h"
#include "base/hash.h"
#include "cluster/shards/log/shard_state.h"
#include "ctl/output.h"
#include "datadir/log_summary.h"
#include "datadir/repair.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"
#include "raft/log/open_log.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/backend_files.h"

namespace kiwi::ctl {

// --- temporary copies ---

namespace {

constexpr char kNoScratchSpace[] = "no space for temporary files (set TMPDIR to another directory)";

}  // namespace

Result<std::unique_ptr<ScratchDir>> ScratchDir::Create() {
  Result<std::string> path =
      storage::CreateTemporaryDirectory(backup::TemporaryFolder() + "/kiwi-ctl-");
  if (!path.ok()) return path.status().WithContext(kNoScratchSpace);
  return std::unique_ptr<ScratchDir>(new ScratchDir(*std::move(path)));
}

// Forks a child that removes the directory if this process is killed. A signal handler would race
// with code that writes the files, and cannot catch SIGKILL.
ScratchDir::ScratchDir(std::string path) : path_(std::move(path)) {
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) return;
  const storage::Descriptor watched(ends[0]);
  alive_.Reset(ends[1]);
  child_ = fork();
  if (child_ != 0) return;
  for (const int number : {SIGHUP, SIGINT, SIGQUIT, SIGTERM}) std::signal(number, SIG_IGN);
  dup2(watched.get(), STDIN_FILENO);
  closefrom(STDERR_FILENO + 1);
  if (char byte = 0; read(STDIN_FILENO, &byte, 1) == 0) (void)storage::RemoveAll(path_);
  _exit(0);
}

ScratchDir::~ScratchDir() {
  (void)storage::RemoveAll(path_);
  if (child_ <= 0) return;
  kill(child_, SIGKILL);
  waitpid(child_, nullptr, 0);
}

Status ScratchDir::CopyFile(const std::string& file, const std::string& subfolder) const {
  const std::string folder = path_ + "/" + subfolder;
  Status status = storage::IsDirectory(folder) ? Status() : storage::CreateDirectories(folder);
  if (status.ok()) status = storage::CopyFile(file, folder + "/" + storage::FileName(file));
  return status.code() == StatusCode::kNoSpace ? status.WithContext(kNoScratchSpace) : status;
}

Status ScratchDir::CopyFilesOf(const std::string& folder, const std::string& subfolder) const {
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, storage::ListDirectory(folder));
  for (const std::string& name : names) {
    const std::string file = folder + "/" + name;
    if (!storage::IsDirectory(file)) KIWI_RETURN_IF_ERROR(CopyFile(file, subfolder));
  }
  return {};
}

// --- data directories ---

namespace {

std::string CheckpointIn(const std::string& dir, const std::string& state) {
  return dir + "/" + state + "/" + keyspace::kCheckpointName;
}

// Returns `error` with the path `copy` replaced by `original` in its message.
Status WithOriginalPath(const Status& error, const std::string& copy, const std::string& original) {
  std::string message(error.message());
  for (size_t at = message.find(copy); at != std::string::npos;
       at = message.find(copy, at + original.size())) {
    message.replace(at, copy.size(), original);
  }
  return {error.code(), std::move(message)};
}

}  // namespace

bool OfflineSource::IsDirectory() const {
  const Result<backup::Kind> kind = backup::KindOf(path);
  return kind.ok() && *kind == backup::Kind::kFolder;
}

Result<std::unique_ptr<StoppedNode>> StoppedNode::Open(const OfflineSource& source) {
  const std::string& dir = source.path;
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(dir));
  if (backup::InBucket(dir)) return Status(StatusCode::kNotFound, dir + " is no archive");
  if (kind != backup::Kind::kFolder)
    return Status(StatusCode::kNotFound, dir + " is not a directory");
  std::unique_ptr<StoppedNode> node(new StoppedNode);
  KIWI_ASSIGN_OR_RETURN(node->lock_, storage::DirectoryLock::TakeForReading(dir));
  KIWI_ASSIGN_OR_RETURN(std::optional<datadir::DataLabel> label, datadir::ReadDataLabel(dir));
  if (!label) {
    return Status(StatusCode::kNotFound,
                  fmt::format("{} is not a data directory, or an incomplete one: it has no file {}",
                              dir, datadir::kDataLabelFileName));
  }

  std::string log_path = source.log_dir.empty() ? label->log_path : source.log_dir;
  if (log_path.empty()) log_path = dir + "/log";
  node->place_ = {
      .dir = dir, .log_path = log_path, .log_engine = label->log_engine, .keys = source.keys};
  KIWI_RETURN_IF_ERROR(datadir::CheckKeys(node->place_, *label));
  node->label_ = *std::move(label);
  return node;
}

Status StoppedNode::WarnOfLostWrites() const {
  const Result<std::string> boot_id = datadir::MachineBootId();
  KIWI_ASSIGN_OR_RETURN(
      const std::optional<bool> truncated,
      datadir::ReadLogMaybeTruncated(place_.dir, boot_id.ok() ? *boot_id : "unknown"));
  if (!label_.repairing && !truncated.value_or(false)) return {};
  PrintWarning(fmt::format(
      "this node may have lost acknowledged writes: {}",
      label_.repairing
          ? fmt::format("its repair is unfinished (see {}/{})", place_.dir, datadir::kQuarantineDir)
          : "its log was lost, or was not synced when its machine stopped"));
  return {};
}

Result<const raft::LogReader*> StoppedNode::OpenLog() {
  KIWI_RETURN_IF_ERROR(CopyLog());
  raft::OpenLogOptions options;
  options.backend.name = place_.log_engine;
  options.backend.path = log_copy_->path();
  options.backend.profile = storage::Profile::kLog;
  options.keys = place_.keys;
  // Use small segments, because opening the log creates spare segments that will never be written.
  options.segment_bytes = 1 << 20;
  Result<std::unique_ptr<raft::DurableLog>> log = raft::OpenLog(options);
  if (!log.ok()) return WithOriginalPath(log.status(), log_copy_->path(), place_.log_path);
  log_ = *std::move(log);

  KIWI_ASSIGN_OR_RETURN(const raft::InitialState state, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(datadir::CheckDiskId(place_, label_, state.disk_id));
  KIWI_ASSIGN_OR_RETURN(const datadir::LogSummary summary,
                        datadir::ReadLogSummary(place_.dir, label_.disk_id));
  KIWI_RETURN_IF_ERROR(datadir::CheckLogEnd(summary, place_.log_path, log_->LastIndex()));
  checkpoint_path_ =
      CheckpointIn(place_.dir, state.state_dir.empty() ? datadir::kFirstStateDir : state.state_dir);
  return log_.get();
}

Status StoppedNode::CheckTrusted() const {
  if (label_.repairing) {
    return {StatusCode::kCorruption, "the repair of " + place_.dir +
                                         " has not finished, so it may lack acknowledged writes"};
  }
  if (!storage::Exists(storage::ParentPath(checkpoint_path_) + "/" + datadir::kDivergedName))
    return {};
  return {StatusCode::kCorruption, "the data in " + place_.dir +
                                       " has diverged, so prefer another node's data; see "
                                       "docs/guides/recover.md#diverged-data"};
}

Status StoppedNode::CopyLog() {
  if (!datadir::HoldsLog(place_)) {
    return {StatusCode::kNotFound, "the log is missing: " + place_.log_path +
                                       " is empty (use --log-dir if the log was moved)"};
  }
  // Lock the log directory too: if the data directory is a copy, the log that it names may belong
  // to a running server.
  KIWI_ASSIGN_OR_RETURN(const auto lock, storage::DirectoryLock::TakeForReading(place_.log_path));
  KIWI_ASSIGN_OR_RETURN(log_copy_, ScratchDir::Create());
  return log_copy_->CopyFilesOf(place_.log_path);
}

std::vector<std::string> StoppedNode::ListCheckpoints() const {
  std::vector<std::string> paths;
  for (const std::string& state : datadir::ListStateDirs(place_.dir)) {
    paths.push_back(CheckpointIn(place_.dir, state));
  }
  return paths;
}

Status CheckLogContinues(const raft::LogReader& log, raft::LogIndex applied_index) {
  if (log.FirstIndex() <= applied_index + 1) return {};
  return {StatusCode::kCorruption,
          fmt::format("the log begins at {}, but the checkpoint ends at {}", log.FirstIndex(),
                      applied_index)};
}

// --- checkpoints and backups ---

namespace {

// Opens the files of `folder` without modifying them. A checkpoint that is stored in a database is
// first copied to `copy`, because a storage engine writes when it opens a database.
Result<std::unique_ptr<storage::Files>> OpenUnchanged(const std::string& folder,
                                                      const std::string& name,
                                                      std::unique_ptr<ScratchDir>* copy) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::Files> files, backup::OpenFolder(folder));
  if (backup::InBucket(folder)) return files;
  KIWI_ASSIGN_OR_RETURN(const std::string database, storage::DatabaseFolderOf(*files, name));
  if (database.empty()) return files;
  KIWI_ASSIGN_OR_RETURN(*copy, ScratchDir::Create());
  KIWI_RETURN_IF_ERROR((*copy)->CopyFile(folder + "/" + name));
  KIWI_RETURN_IF_ERROR((*copy)->CopyFilesOf(folder + "/" + database, database));
  storage::BackendOptions options;
  options.path = (*copy)->path();
  return storage::OpenBackendFiles(options);
}

Result<StoredCheckpoint> OpenAndCheckEnds(const std::string& path,
                                          const std::shared_ptr<const storage::Keyring>& keys,
                                          storage::FileOwner owner) {
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(path));
  if (kind == backup::Kind::kNothing && !storage::Exists(path))
    return Status(StatusCode::kNotFound, "No such file or directory");
  if (kind != backup::Kind::kFile) return Status(StatusCode::kNotFound, "it is not a file");
  StoredCheckpoint checkpoint;
  KIWI_ASSIGN_OR_RETURN(auto stored, OpenUnchanged(storage::ParentPath(path),
                                                   storage::FileName(path), &checkpoint.copy));
  const auto files =
      storage::WithEncryption(std::move(stored), keys, {storage::FileRole::kCheckpoint, owner});
  KIWI_ASSIGN_OR_RETURN(checkpoint.file,
                        keyspace::CheckpointFile::Open(*files, storage::FileName(path)));
  const keyspace::CheckpointFile& file = *checkpoint.file;
  KIWI_ASSIGN_OR_RETURN(checkpoint.host,
                        datadir::DecodeCheckpointHost(file.meta().applied_index, file.meta().host));

  // Also check the empty last block. CheckpointLoader skips it, but a restore and a snapshot
  // transfer read it.
  KIWI_RETURN_IF_ERROR(file.Runs().status());
  std::string nothing;
  KIWI_RETURN_IF_ERROR(file.ReadContents(file.bytes() - keyspace::BlockHeader::kBytes, &nothing));
  return checkpoint;
}

uint64_t CountHiddenKeys(keyspace::Keyspace& part) {
  if (!part.slots().sharded()) return 0;
  const keyspace::Db db(part, 0, {});
  uint64_t keys = 0;
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
    if (part.slots().hides(slot)) keys += db.CountInSlot(slot);
  }
  return keys;
}

}  // namespace

Result<StoredCheckpoint> OpenCheckpoint(const std::string& path,
                                        const std::shared_ptr<const storage::Keyring>& keys,
                                        storage::FileOwner owner) {
  Result<StoredCheckpoint> checkpoint = OpenAndCheckEnds(path, keys, owner);
  if (!checkpoint.ok()) return checkpoint.status().WithContext(path);
  return checkpoint;
}

Status CheckpointReport::Loads() const {
  if (unloadable.empty()) return {};
  std::string message =
      "keys cannot be loaded; docs/guides/recover.md#salvage shows how to drop them";
  for (const keyspace::UnloadableKey& key : unloadable) message += "\nunloadable " + key.ToString();
  return {StatusCode::kCorruption, std::move(message)};
}

Result<CheckpointReport> InspectCheckpoint(const std::string& path,
                                           const std::shared_ptr<const storage::Keyring>& keys,
                                           storage::FileOwner owner) {
  KIWI_ASSIGN_OR_RETURN(const StoredCheckpoint checkpoint, OpenCheckpoint(path, keys, owner));
  CheckpointReport report;
  report.meta = checkpoint.host.meta;
  for (const auto& database : checkpoint.file->meta().databases) report.keys += database.keys;

  keyspace::Keyspace part(checkpoint.file->meta().options);
  keyspace::CheckpointLoader loader(&part, checkpoint.file.get());
  loader.DropUnloadable(&report.unloadable);
  const auto count = [&] {
    report.keys -= CountHiddenKeys(part);
    return Status();
  };
  KIWI_RETURN_IF_ERROR(loader.LoadInParts(count).WithContext(path));
  report.memory_bytes = part.memory_bytes();  // Still counts the parts that have been dropped.
  report.shard = commands::LoadShardState(part.metadata());
  if (const auto text = part.metadata().Find(kSalvageItem)) report.salvage_item = *text;
  return report;
}

Result<std::optional<CheckpointReport>> VerifyBackup(
    const std::string& path, const std::shared_ptr<const storage::Keyring>& keys) {
  if (keys->source().empty()) {
    KIWI_ASSIGN_OR_RETURN(const auto file, backup::OpenFile(path));
    KIWI_ASSIGN_OR_RETURN(const storage::KeyId key, storage::VerifySealedFile(*file));
    if (key != storage::kNoKey) return std::optional<CheckpointReport>();
  }
  KIWI_ASSIGN_OR_RETURN(CheckpointReport contents, InspectCheckpoint(path, keys));
  KIWI_RETURN_IF_ERROR(contents.Loads());
  return std::optional(std::move(contents));
}

}  // namespace kiwi::ctl
