#include "backup/archive_reader.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "backup/location.h"
#include "base/coding.h"
#include "keyspace/checkpoint_file.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::backup {
namespace {

Status OfAnotherCluster() {
  return {StatusCode::kCorruption, "it belongs to another cluster or generation"};
}

Status OfAnotherHistory(raft::LogIndex index) {
  return {StatusCode::kCorruption, fmt::format("it does not continue from entry {}", index)};
}

Result<datadir::CheckpointHost> ReadListedHost(const storage::Files& files, const std::string& name,
                                               const Backup& backup, uint64_t generation) {
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(files, name));
  KIWI_ASSIGN_OR_RETURN(
      datadir::CheckpointHost host,
      datadir::DecodeCheckpointHost(file->meta().applied_index, file->meta().host));
  if (host.meta.membership.generation != generation) return OfAnotherCluster();
  if (host.meta.index == backup.index && host.meta.term == backup.term) return host;
  return Status(StatusCode::kCorruption, "it is not the backup that the manifest lists");
}

}  // namespace

Result<Reader> Reader::Open(const std::string& dir, Keys keys) {
  Reader reader;
  reader.dir_ = dir;
  reader.keys_ = std::move(keys);
  KIWI_ASSIGN_OR_RETURN(reader.manifest_, ReadManifest(dir));
  KIWI_ASSIGN_OR_RETURN(reader.layout_, Layout::Find(dir, reader.manifest_));
  KIWI_ASSIGN_OR_RETURN(reader.files_, OpenFolder(reader.layout_.folder));
  return reader;
}

Result<datadir::CheckpointHost> Reader::ReadHost(const Backup& backup) const {
  Result<datadir::CheckpointHost> host =
      ReadListedHost(*storage::WithEncryption(files_, keys_, storage::kBackupBinding),
                     layout_.NameOf(backup), backup, manifest_.generation);
  if (!host.ok()) return host.status().WithContext(PathOf(backup));
  return host;
}

Status Reader::ForEachEntry(raft::LogIndex first, raft::LogIndex last,
                            FunctionRef<Status(const raft::Entry&)> visit) const {
  EntryCursor cursor(this, 0, 0);
  for (const LogFile& log : manifest_.logs) {
    const raft::LogIndex before = std::max(first, log.first) - 1;
    if (cursor.index() != before) cursor = EntryCursor(this, before, 0);
    while (cursor.index() < std::min(last, log.last)) {
      KIWI_ASSIGN_OR_RETURN(const raft::Entry entry, cursor.Next());
      KIWI_RETURN_IF_ERROR(visit(entry));
    }
  }
  return {};
}

Result<raft::Entry> EntryCursor::Next() {
  if (index_ >= std::min(log_.last, archive_->manifest_.last_index))
    KIWI_RETURN_IF_ERROR(OpenFile());
  while (next_ == entries_.size()) {
    const uint64_t offset = offset_;
    if (const Status status = ReadFrame(); !status.ok()) {
      return status.WithContext(
          fmt::format("{} at byte {}", archive_->layout_.PathOf(log_), offset));
    }
  }
  raft::Entry entry = std::move(entries_[next_++]);
  index_ = entry.index;
  term_ = entry.term;
  return entry;
}

Status EntryCursor::OpenFile() {
  const Manifest& manifest = archive_->manifest_;
  if (index_ >= manifest.last_index) {
    return {StatusCode::kNotFound, fmt::format("the archive ends with entry {}", index_)};
  }
  const auto log = std::ranges::upper_bound(manifest.logs, index_, {}, &LogFile::last);
  const raft::LogIndex before = log == manifest.logs.end() ? manifest.last_index : log->first - 1;
  if (before > index_) return Gap{.first = index_ + 1, .last = before}.ToStatus();
  log_ = *log;
  offset_ = 0;
  entries_.clear();
  next_ = 0;
  const Layout& layout = archive_->layout_;
  Result<std::unique_ptr<storage::FileReader>> file = archive_->files_->Open(layout.NameOf(log_));
  if (file.status().code() == StatusCode::kNotFound && layout.objects) file = OpenMerged();
  if (file.status().code() == StatusCode::kNotFound) {
    return {StatusCode::kCorruption, layout.PathOf(log_) + " is missing"};
  }
  KIWI_ASSIGN_OR_RETURN(file_, std::move(file));
  return {};
}

Result<std::unique_ptr<storage::FileReader>> EntryCursor::OpenMerged() {
  KIWI_ASSIGN_OR_RETURN(const Manifest now, ReadManifest(archive_->dir_));
  const auto log = std::ranges::upper_bound(now.logs, index_, {}, &LogFile::last);
  if (now.generation == archive_->manifest_.generation && log != now.logs.end() &&
      log->first <= log_.first) {
    log_ = *log;
  }
  return archive_->files_->Open(log_.ObjectName());
}

Status EntryCursor::ReadFrame() {
  KIWI_ASSIGN_OR_RETURN(const std::string prefix, ReadBytes(sizeof(uint32_t)));
  std::string_view in = prefix;
  uint32_t length = 0;
  GetFixed(&in, &length);
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, ReadBytes(length));
  KIWI_ASSIGN_OR_RETURN(const Frame frame, ParseFrame(bytes));
  const FrameHead& head = frame.head;
  if (head.generation != archive_->manifest_.generation) return OfAnotherCluster();
  if (head.previous_index > index_ || head.last_index > log_.last) return OfAnotherHistory(index_);
  if (head.last_index <= index_) return {};

  KIWI_ASSIGN_OR_RETURN(entries_, DecodeEntries(frame, archive_->keys_));
  next_ = index_ - head.previous_index;
  const raft::Term term = next_ == 0 ? head.previous_term : entries_[next_ - 1].term;
  return term_ == 0 || term == term_ ? Status() : OfAnotherHistory(index_);
}

Result<std::string> EntryCursor::ReadBytes(uint64_t size) {
  if (size <= std::min(file_->size(), log_.bytes) - offset_) {
    std::string bytes(size, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t read, file_->Read(offset_, size, bytes.data()));
    offset_ += read;
    if (read == size) return bytes;
  }
  return Status(StatusCode::kCorruption, "the file is cut short or damaged");
}

}  // namespace kiwi::backup
