#include "backup/archive_writer.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <set>
#include <utility>

#include "backup/frame.h"
#include "backup/location.h"
#include "backup/s3.h"
#include "base/coding.h"
#include "raft/identity/view.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

// Once a log file exceeds this size, a new one is started.
constexpr uint64_t kLogFileBytes = 64 << 20;
// Pieces are merged once they reach either limit. Until then, they are also kept in memory.
constexpr uint64_t kLogObjectBytes = 32 << 20;
constexpr size_t kPiecesMax = 255;
constexpr char kNewBackupName[] = "backup.new";

bool Continues(const FrameHead& head, const Manifest& manifest) {
  if (head.generation != manifest.generation || head.previous_index != manifest.last_index)
    return false;
  if (manifest.last_term == 0) return true;
  return head.previous_term == manifest.last_term &&
         (head.previous_fingerprint == kUnknownFingerprint ||
          head.previous_fingerprint == manifest.last_fingerprint);
}

// Refuses the locations that a file system or a bucket would accept, but nobody can have meant.
Status CheckArchiveLocation(const std::string& dir) {
  if (!InBucket(dir) && dir.substr(0, dir.find('/')).ends_with(':'))
    return {StatusCode::kInvalidArgument, dir + ": expected a directory or s3://bucket/prefix"};
  // Objects below the name of a backup would hide that backup.
  KIWI_ASSIGN_OR_RETURN(const Kind kind, KindOf(dir));
  if (InBucket(dir) && kind == Kind::kFile)
    return {StatusCode::kInvalidArgument, dir + " exists already, and is no archive"};
  return {};
}

}  // namespace

Result<std::unique_ptr<Writer>> Writer::Open(const std::string& dir, bool must_exist) {
  KIWI_RETURN_IF_ERROR(CheckArchiveLocation(dir));
  std::unique_ptr<Writer> writer(new Writer(dir));
  if (!InBucket(dir)) {
    // Taking the lock writes a file, so check the format first.
    if (const Status s = ReadManifest(dir).status(); s.code() == StatusCode::kSerialization)
      return s;
    KIWI_ASSIGN_OR_RETURN(writer->files_, storage::OpenFiles(dir, nullptr));
    KIWI_ASSIGN_OR_RETURN(writer->lock_, storage::DirectoryLock::Take(dir));
  }
  if (Result<Manifest> manifest = ReadManifest(dir, &writer->etag_);
      manifest.status().code() != StatusCode::kNotFound) {
    KIWI_ASSIGN_OR_RETURN(writer->manifest_, std::move(manifest));
  } else if (must_exist) {
    return Status(StatusCode::kNotFound, dir + " has been deleted");
  }
  const Manifest& found = writer->manifest_;
  KIWI_ASSIGN_OR_RETURN(const Layout layout, Layout::Find(dir, found));
  if (layout.objects != InBucket(dir) && !(found.backups.empty() && found.logs.empty())) {
    return Status(StatusCode::kMismatch, dir +
                                             " has lost its files, or was copied between a "
                                             "directory and a bucket: archive into a new location");
  }
  if (!InBucket(dir)) KIWI_RETURN_IF_ERROR(writer->files_->Remove(kNewBackupName));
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
    KIWI_RETURN_IF_ERROR(SetAside());
  } else if (InBucket(dir_)) {
    // A backup may be uploaded before any frame, and must never be found without a manifest.
    KIWI_RETURN_IF_ERROR(Commit());
  }
  manifest_ = {
      .cluster_id = group.cluster_id, .shard = group.shard, .generation = group.generation};
  return {};
}

Status Writer::SetAside() {
  EndLogFile();
  if (InBucket(dir_)) {
    KIWI_RETURN_IF_ERROR(WriteManifest(layout().folder, manifest_));
  } else {
    std::string to = fmt::format("{}/{}{}", dir_, kEarlierPrefix,
                                 identity::GenerationNumber(manifest_.generation));
    // Use another folder if this one is taken: two independent recoveries can produce the same
    // generation number.
    if (const auto taken = ReadManifest(to);
        taken.ok() && taken->generation != manifest_.generation)
      to += "-" + std::to_string(manifest_.generation);
    KIWI_RETURN_IF_ERROR(storage::CreateDirectories(to));
    KIWI_RETURN_IF_ERROR(WriteManifest(to, manifest_));
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListArchiveFiles(dir_));
    for (const std::string& name : names)
      KIWI_RETURN_IF_ERROR(storage::Move(dir_ + "/" + name, to + "/" + name));
  }
  manifest_ = {};
  return Commit();
}

void Writer::ContinueAt(raft::LogIndex index) {
  EndLogFile();
  manifest_.last_index = index;
  manifest_.last_term = 0;
}

Status Writer::StorePosition() { return manifest_.last_term == 0 ? Commit() : Status(); }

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
  std::string record;
  PutFixed(&record, static_cast<uint32_t>(bytes.size()));
  record += bytes;
  KIWI_RETURN_IF_ERROR(InBucket(dir_) ? AppendToBucket(record, head.last_index)
                                      : AppendToFile(record, head.last_index));
  manifest_.last_index = head.last_index;
  manifest_.last_term = head.last_term;
  manifest_.last_fingerprint = head.last_fingerprint;
  KIWI_RETURN_IF_ERROR(Commit());
  // Remove merged pieces a few at a time, so that the archive does not fall behind meanwhile.
  for (int i = 0; i < 2 && !merged_pieces_.empty(); ++i) {
    KIWI_RETURN_IF_ERROR(s3::Delete(merged_pieces_.back()));
    merged_pieces_.pop_back();
  }
  return {};
}

Status Writer::AppendToFile(std::string_view record, raft::LogIndex last) {
  if (log_ == nullptr) {
    manifest_.logs.push_back({.first = manifest_.last_index + 1});
    KIWI_ASSIGN_OR_RETURN(log_, files_->Create(manifest_.logs.back().FileName()));
    KIWI_RETURN_IF_ERROR(storage::SyncDirectory(dir_));
  }
  KIWI_RETURN_IF_ERROR(log_->Append(record));
  KIWI_RETURN_IF_ERROR(log_->Sync());
  LogFile& file = manifest_.logs.back();
  file.bytes += record.size();
  file.last = last;
  if (file.bytes >= kLogFileBytes) EndLogFile();
  return {};
}

Status Writer::AppendToBucket(std::string_view record, raft::LogIndex last) {
  std::vector<LogFile>& logs = manifest_.logs;
  LogFile object = {.first = manifest_.last_index + 1, .last = last};
  pieces_bytes_ += record;
  const bool merges = pieces_ == kPiecesMax || pieces_bytes_.size() >= kLogObjectBytes;
  for (; merges && pieces_ > 0; --pieces_) {
    object.first = logs.back().first;
    merged_pieces_.push_back(layout().PathOf(logs.back()));
    logs.pop_back();
  }
  const std::string_view bytes = merges ? std::string_view(pieces_bytes_) : record;
  object.bytes = bytes.size();
  KIWI_RETURN_IF_ERROR(s3::Put(layout().PathOf(object), bytes).status());
  logs.push_back(object);
  ++pieces_;
  if (merges) EndLogFile();
  return {};
}

void Writer::EndLogFile() {
  log_.reset();
  pieces_ = 0;
  pieces_bytes_ = std::string();
}

std::string Writer::NewBackupPath(int64_t unix_ms) const {
  if (!InBucket(dir_)) return dir_ + "/" + kNewBackupName;
  return layout().PathOf(Backup{.unix_ms = unix_ms, .stamp = {}});
}

Status Writer::AddBackup(const Backup& backup) {
  KIWI_RETURN_IF_ERROR(StorePosition());
  if (!InBucket(dir_)) KIWI_RETURN_IF_ERROR(files_->Replace(kNewBackupName, backup.FileName()));
  EndLogFile();  // ExpireBefore removes only whole files.
  manifest_.backups.push_back(backup);
  return CommitAndClean();
}

void Writer::NoteDataBytes(uint64_t bytes) {
  if (manifest_.backups.empty()) return;
  uint64_t& noted = manifest_.backups.back().data_bytes;
  noted = std::max(noted, bytes);
}

Status Writer::RecordDrill(const std::vector<Backup>& drilled) {
  for (const Backup& backup : drilled) {
    const auto listed = std::ranges::find(manifest_.backups, backup.unix_ms, &Backup::unix_ms);
    if (listed != manifest_.backups.end()) listed->drill = backup.drill;
  }
  return Commit();
}

Status Writer::ExpireBefore(int64_t unix_ms) {
  std::vector<Backup>& backups = manifest_.backups;
  // Find the oldest backup that must be kept. Search from the newest one, so that an old backup
  // that is wrongly dated in the future cannot block expiry.
  size_t expired = backups.empty() ? 0 : backups.size() - 1;
  while (expired > 0 && backups[expired].unix_ms > unix_ms) --expired;
  if (expired > 0) {
    backups.erase(backups.begin(), backups.begin() + static_cast<ptrdiff_t>(expired));
    EndLogFile();
    std::erase_if(manifest_.logs,
                  [&](const LogFile& log) { return log.last <= backups.front().index; });
    return CommitAndClean();
  }
  // Without a lock, an unlisted file may be one that another writer is about to list.
  if (lock_ == nullptr) return {};
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListArchiveFiles(dir_));
  return RemoveUnlisted(names);
}

Result<Writer::Loss> Writer::FindLoss() const {
  if (manifest_.backups.empty()) return Loss();
  if (const Status read = ReadManifest(dir_).status(); !read.ok()) {
    if (IsStoreFailure(read)) return read;
    return Loss{std::string(read.message()), /*hits_newest=*/true};
  }
  const Layout stored = layout();
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListArchiveFiles(stored.folder));
  const std::set<std::string> present(names.begin(), names.end());
  Loss loss;
  for (const Gap& gap : manifest_.Gaps()) loss.description = gap.ToStatus().message();
  const auto look_for = [&](const auto& file, bool needed_by_newest) {
    if (present.contains(stored.NameOf(file))) return;
    loss.description = stored.PathOf(file) + " is missing";
    loss.hits_newest |= needed_by_newest;
  };
  const Backup& newest = manifest_.backups.back();
  for (const LogFile& log : manifest_.logs) {
    if (log.last > manifest_.backups.front().index) look_for(log, log.last > newest.index);
  }
  for (const Backup& backup : manifest_.backups) look_for(backup, &backup == &newest);
  return loss;
}

Status Writer::Commit() {
  const Status status = WriteManifest(dir_, manifest_, &etag_);
  if (status.code() != StatusCode::kBusy) return status;
  return {StatusCode::kMismatch, "another archiver writes to " + dir_ + ": run only one"};
}

Status Writer::CommitAndClean() {
  // List before the commit, which fences any other writer that has stored one of these files.
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListArchiveFiles(layout().folder));
  KIWI_RETURN_IF_ERROR(Commit());
  merged_pieces_.clear();
  return RemoveUnlisted(names);
}

Status Writer::RemoveUnlisted(const std::vector<std::string>& names) {
  const Layout stored = layout();
  std::set<std::string> listed;
  for (const Backup& backup : manifest_.backups) listed.insert(stored.NameOf(backup));
  for (const LogFile& log : manifest_.logs) listed.insert(stored.NameOf(log));
  for (const std::string& name : names) {
    if (listed.contains(name)) continue;
    KIWI_RETURN_IF_ERROR(stored.objects ? s3::Delete(stored.folder + "/" + name)
                                        : files_->Remove(name));
  }
  return {};
}

}  // namespace kiwi::backup
