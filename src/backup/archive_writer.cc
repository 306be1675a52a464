#include "backup/archive_writer.h"

#include <spdlog/fmt/fmt.h>

#include <set>
#include <utility>

#include "backup/frame.h"
#include "base/coding.h"
#include "raft/identity/view.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

// Once a log file exceeds this size, a new one is started.
constexpr uint64_t kLogFileBytes = 64 << 20;
constexpr char kNewBackupName[] = "backup.new";

bool Continues(const FrameHead& head, const Manifest& manifest) {
  if (head.generation != manifest.generation || head.previous_index != manifest.last_index)
    return false;
  if (manifest.last_term == 0) return true;
  return head.previous_term == manifest.last_term &&
         (head.previous_fingerprint == kUnknownFingerprint ||
          head.previous_fingerprint == manifest.last_fingerprint);
}

}  // namespace

Result<std::unique_ptr<Writer>> Writer::Open(const std::string& dir) {
  std::unique_ptr<Writer> writer(new Writer(dir));
  KIWI_ASSIGN_OR_RETURN(writer->files_, storage::OpenFiles(dir, nullptr));
  KIWI_ASSIGN_OR_RETURN(writer->lock_, storage::DirectoryLock::Take(dir));
  if (Result<Manifest> manifest = ReadManifest(dir);
      manifest.status().code() != StatusCode::kNotFound) {
    KIWI_ASSIGN_OR_RETURN(writer->manifest_, std::move(manifest));
  }
  KIWI_RETURN_IF_ERROR(writer->files_->Remove(kNewBackupName));
  return writer;
}

Status Writer::Follow(const raft::Membership& group) {
  if (group.generation == manifest_.generation) return {};
  if (manifest_.generation != 0) {
    if (group.cluster_id != manifest_.cluster_id || group.shard != manifest_.shard) {
      return {StatusCode::kMismatch,
              dir_ + " belongs to another cluster or shard: archive into a new directory"};
    }
    if (group.generation < manifest_.generation)
      return {StatusCode::kBusy, "the node belongs to an earlier generation than the archive"};
    log_.reset();
    std::string to = fmt::format("{}/{}{}", dir_, kEarlierPrefix,
                                 identity::GenerationNumber(manifest_.generation));
    // Use another folder if this one is taken: two independent recoveries can produce the same
    // generation number.
    if (const auto taken = ReadManifest(to);
        taken.ok() && taken->generation != manifest_.generation)
      to += "-" + std::to_string(manifest_.generation);
    KIWI_RETURN_IF_ERROR(storage::CreateDirectories(to));
    KIWI_RETURN_IF_ERROR(WriteManifest(to, manifest_));
    for (const std::string& name : ListArchiveFiles(dir_))
      KIWI_RETURN_IF_ERROR(storage::Move(dir_ + "/" + name, to + "/" + name));
    KIWI_RETURN_IF_ERROR(WriteManifest(dir_, {}));
  }
  manifest_ = {
      .cluster_id = group.cluster_id, .shard = group.shard, .generation = group.generation};
  return {};
}

void Writer::ContinueAt(raft::LogIndex index) {
  log_.reset();
  manifest_.last_index = index;
  manifest_.last_term = 0;
}

Status Writer::StorePosition() {
  return manifest_.last_term == 0 ? WriteManifest(dir_, manifest_) : Status();
}

Status Writer::Append(std::string_view bytes) {
  KIWI_ASSIGN_OR_RETURN(const Frame frame, ParseFrame(bytes));
  const FrameHead& head = frame.head;
  if (!Continues(head, manifest_)) {
    return {StatusCode::kMismatch,
            fmt::format("the cluster has another entry {} than the archive, so it has lost "
                        "committed writes. Keep {}, and archive into a new directory",
                        manifest_.last_index, dir_)};
  }
  KIWI_RETURN_IF_ERROR(StorePosition());
  if (log_ == nullptr) KIWI_RETURN_IF_ERROR(BeginLogFile());
  std::string length;
  PutFixed(&length, static_cast<uint32_t>(bytes.size()));
  KIWI_RETURN_IF_ERROR(log_->Append(length));
  KIWI_RETURN_IF_ERROR(log_->Append(bytes));
  KIWI_RETURN_IF_ERROR(log_->Sync());

  LogFile& file = manifest_.logs.back();
  file.bytes += length.size() + bytes.size();
  file.last = manifest_.last_index = head.last_index;
  manifest_.last_term = head.last_term;
  manifest_.last_fingerprint = head.last_fingerprint;
  if (file.bytes >= kLogFileBytes) log_.reset();
  return WriteManifest(dir_, manifest_);
}

Status Writer::BeginLogFile() {
  manifest_.logs.push_back({.first = manifest_.last_index + 1});
  KIWI_ASSIGN_OR_RETURN(log_, files_->Create(manifest_.logs.back().FileName()));
  return storage::SyncDirectory(dir_);
}

std::string Writer::NewBackupPath() const { return dir_ + "/" + kNewBackupName; }

Status Writer::AddBackup(const Backup& backup) {
  KIWI_RETURN_IF_ERROR(StorePosition());
  KIWI_RETURN_IF_ERROR(files_->Replace(kNewBackupName, backup.FileName()));
  log_.reset();  // Begin a new log file, because ExpireBefore removes only whole files.
  manifest_.backups.push_back(backup);
  return WriteManifest(dir_, manifest_);
}

Status Writer::ExpireBefore(int64_t unix_ms) {
  std::vector<Backup>& backups = manifest_.backups;
  // Find the oldest backup that must be kept. Search from the newest one, so that an old backup
  // that is wrongly dated in the future cannot block expiry.
  size_t expired = backups.empty() ? 0 : backups.size() - 1;
  while (expired > 0 && backups[expired].unix_ms > unix_ms) --expired;
  if (expired > 0) {
    backups.erase(backups.begin(), backups.begin() + static_cast<ptrdiff_t>(expired));
    log_.reset();
    std::erase_if(manifest_.logs,
                  [&](const LogFile& log) { return log.last <= backups.front().index; });
    KIWI_RETURN_IF_ERROR(WriteManifest(dir_, manifest_));
  }
  return RemoveUnlistedFiles();
}

Status Writer::RemoveUnlistedFiles() {
  std::set<std::string> listed;
  for (const Backup& backup : manifest_.backups) listed.insert(backup.FileName());
  for (const LogFile& log : manifest_.logs) listed.insert(log.FileName());
  for (const std::string& name : ListArchiveFiles(dir_)) {
    if (!listed.contains(name)) KIWI_RETURN_IF_ERROR(files_->Remove(name));
  }
  return {};
}

}  // namespace kiwi::backup
