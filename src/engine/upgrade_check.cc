#include "engine/upgrade_check.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/log.h"
#include "base/numbers.h"
#include "base/process.h"
#include "datadir/data_label.h"
#include "datadir/identity.h"
#include "datadir/log_summary.h"
#include "datadir/state_store.h"
#include "engine/applier.h"
#include "engine/old_records.h"
#include "keyspace/checkpoint.h"
#include "keyspace/write_checksum.h"
#include "raft/log/open_log.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::engine {
namespace {

constexpr char kCopyFolder[] = "/upgrade-check.partial";

// Returns true if the membership records a lower feature level for this node than it has now.
bool IsFirstStartAfterUpgrade(const datadir::DataDirOptions& options, uint64_t disk_id) {
  const Result<datadir::Identity> identity = datadir::ReadIdentity(options.dir);
  const Result<datadir::LogSummary> summary = datadir::ReadLogSummary(options.dir, disk_id);
  if (!identity.ok() || !identity->token || !summary.ok()) return false;
  const raft::Member* own = summary->membership.Find(options.node.core.id);
  if (own == nullptr) own = identity->token->membership.Find(options.node.core.id);
  return own != nullptr && own->feature_level != 0 &&
         own->feature_level < options.node.feature_level;
}

// The tables of RocksDB and LevelDB never change, so a hard link serves as their copy.
Status CopyFiles(const std::string& from, const std::vector<std::string>& names,
                 const std::string& to) {
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(to));
  for (const std::string& name : names) {
    const std::string source = fmt::format("{}/{}", from, name);
    const std::string target = fmt::format("{}/{}", to, name);
    const bool is_table = name.ends_with(".sst") || name.ends_with(".ldb");
    if (!datadir::IsDataFile(name) || (is_table && link(source.c_str(), target.c_str()) == 0))
      continue;
    KIWI_RETURN_IF_ERROR(storage::IsDirectory(source)
                             ? CopyFiles(source, storage::NamesIn(source), target)
                             : storage::CopyFile(source, target));
  }
  return {};
}

// Leaves out the unrelated files that the log's folder may hold.
std::vector<std::string> LogFilesOf(const datadir::DataDirOptions& options) {
  return datadir::ListLogFiles({.dir = options.dir,
                                .log_path = datadir::LogOptionsOf(options).backend.path,
                                .log_engine = options.log_engine});
}

uint64_t LogBytes(const datadir::DataDirOptions& options) {
  uint64_t sum = 0;
  const storage::DiskFiles files(datadir::LogOptionsOf(options).backend.path, /*fault_fs=*/nullptr);
  for (const std::string& name : LogFilesOf(options)) {
    if (const Result<uint64_t> bytes = files.Size(name); bytes.ok()) sum += *bytes;
  }
  return sum;
}

// The last logged checksum of each period, by its `since`. An earlier one adds nothing, because
// the sum is cumulative, and it may come from a leader that had diverged.
using LastChecksums = std::map<uint64_t, keyspace::ChecksumSample>;

void NoteChecksumsBelow(const raft::Entry& entry, uint64_t level, LastChecksums* checksums) {
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  if (!raft::ReadEnvelope(&in, &envelope).ok() || envelope.feature_level >= level) return;
  std::string buffer;
  in = TranslateForInspection(in, envelope.feature_level, &buffer);
  for (raft::RecordReader reader; reader.Next(&in);) {
    if (reader.kind() != raft::RecordKind::kCommand) continue;
    const auto& args = reader.command().args;
    keyspace::ChecksumSample sample;
    if (args.size() == 5 && args[0] == "_check" && ParseUint64(args[1], &sample.index) &&
        ParseUint64(args[3], &sample.since) && ParseUint64(args[4], &sample.value) &&
        sample.index < entry.index) {
      (*checksums)[sample.since] = sample;
    }
  }
}

Status Mismatch(raft::LogIndex index, const std::string& dir) {
  return {
      StatusCode::kMismatch,
      fmt::format("the replayed writes differ from the checksum at entry {} of the log in {}, so "
                  "this version would change your data. The files are unchanged. Start the "
                  "version that wrote them, run kiwi-ctl checkpoint, and upgrade again "
                  "(docs/guides/operate.md)",
                  index, dir)};
}

// Calls `visit` for the entries with records from `first` to `last`.
Status VisitEntries(const raft::LogReader& log, raft::LogIndex first, raft::LogIndex last,
                    FunctionRef<Status(const raft::Entry&)> visit) {
  constexpr uint64_t kReadBytes = 1 << 20;
  while (first <= last) {
    KIWI_ASSIGN_OR_RETURN(const auto entries, log.Entries(first, last + 1, kReadBytes));
    for (const raft::Entry& entry : entries) {
      if (entry.type == raft::EntryType::kNormal && !entry.bytes().empty())
        KIWI_RETURN_IF_ERROR(visit(entry));
    }
    first += entries.size();
  }
  return {};
}

Status ReplayCopy(const datadir::DataDirOptions& options, uint64_t disk_id, const std::string& copy,
                  const std::string& log_copy) {
  raft::OpenLogOptions log_options = datadir::LogOptionsOf(options);
  if (!storage::IsDirectory(log_options.backend.path)) return {};
  KIWI_RETURN_IF_ERROR(CopyFiles(log_options.backend.path, LogFilesOf(options), log_copy + "/log"));
  log_options.backend.path = log_copy + "/log";
  log_options.must_exist = true;
  log_options.segment_bytes = 1 << 20;  // The copy's spare segments are never written.
  KIWI_ASSIGN_OR_RETURN(const auto log, raft::OpenLog(log_options));
  KIWI_ASSIGN_OR_RETURN(const raft::InitialState initial, log->GetInitialState());
  KIWI_ASSIGN_OR_RETURN(const raft::SnapshotMeta snapshot, log->GetSnapshot());
  const std::string name = initial.state_dir.empty() ? datadir::kFirstStateDir : initial.state_dir;
  const std::string state_path = options.dir + "/" + name;
  // A node that has diverged must start, so that its cluster can repair it.
  if (initial.disk_id != disk_id || storage::Exists(state_path + "/" + datadir::kDivergedName))
    return {};

  LastChecksums checksums;
  std::vector<raft::PoisonSkip> skips;
  KIWI_RETURN_IF_ERROR(
      VisitEntries(*log, snapshot.index + 1, log->LastIndex(), [&](const raft::Entry& entry) {
        NoteChecksumsBelow(entry, options.node.feature_level, &checksums);
        if (const auto skip = raft::ReadPoisonSkip(entry)) skips.push_back(*skip);
        return Status();
      }));
  // A checksum proves that a node has survived the entries that it covers. A later one may be
  // poison.
  raft::LogIndex last = 0;
  for (const auto& [since, sample] : checksums) last = std::max(last, sample.index);
  if (last <= snapshot.index) return {};

  datadir::StateOptions state_options = datadir::StateOptionsOf(options, disk_id);
  if (state_options.backend) {  // Opening a database writes to it.
    KIWI_RETURN_IF_ERROR(CopyFiles(state_path, storage::NamesIn(state_path), copy + "/" + name));
    state_options.data_dir = copy;
  }
  KIWI_ASSIGN_OR_RETURN(const auto store, datadir::StateStore::Open(state_options, name));
  KIWI_LOG(kInfo, "checking the replay of an older release's log last_index={}", last);
  keyspace::Keyspace data(options.keyspace);
  keyspace::Checkpointer checkpointer(&data, &store->files());
  KIWI_ASSIGN_OR_RETURN(const auto loaded, checkpointer.Load(keyspace::LoadThreads()));
  KIWI_ASSIGN_OR_RETURN(const auto host,
                        datadir::DecodeCheckpointHost(loaded.applied_index, loaded.host));
  Applier applier(&data, &checkpointer, nullptr, host.clock);
  applier.pacer().SetReplayEnd(last);
  for (const raft::PoisonSkip& skip : skips) applier.SkipPoison(skip);
  raft::LogIndex next = loaded.applied_index + 1;
  for (const auto& [since, sample] : checksums) {
    if (sample.index < next) continue;
    KIWI_RETURN_IF_ERROR(VisitEntries(*log, next, sample.index, [&](const raft::Entry& entry) {
      const Status status = applier.Apply(entry, {}, MayBlock::kYes);
      return status.code() == StatusCode::kSerialization ? Mismatch(entry.index, options.dir)
                                                         : status;
    }));
    next = sample.index + 1;
    const keyspace::ChecksumSample& own = data.checksum().state();
    if (own.since == since && own.value != sample.value) return Mismatch(sample.index, options.dir);
  }
  return {};
}

// DataDir::Open meets these errors too, and explains or repairs them.
bool IsLeftToOpen(StatusCode code) {
  return code == StatusCode::kCorruption || code == StatusCode::kNotFound ||
         code == StatusCode::kConfig || code == StatusCode::kSerialization ||
         code == StatusCode::kInvalidArgument;
}

}  // namespace

Status CheckUpgrade(const datadir::DataDirOptions& options) {
  if (options.cache_mode() || options.adopt) return {};
  const auto label = datadir::ReadDataLabel(options.dir);
  if (!label.ok() || !*label || (*label)->phase != datadir::DataLabel::Phase::kComplete ||
      !IsFirstStartAfterUpgrade(options, (*label)->disk_id)) {
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const auto lock, storage::DirectoryLock::TakeForReading(options.dir));
  const std::string copy = options.dir + kCopyFolder;
  const std::string& log_home = options.log_dir.empty() ? options.dir : options.log_dir;
  const std::string log_copy = log_home + kCopyFolder;
  Status status = storage::RemoveAll(copy);
  if (status.ok()) status = storage::RemoveAll(log_copy);
  if (status.ok()) status = ReplayCopy(options, (*label)->disk_id, copy, log_copy);
  (void)storage::RemoveAll(copy);
  (void)storage::RemoveAll(log_copy);
  ReleaseFreeMemory();
  if (status.code() == StatusCode::kNoSpace) {
    return status.WithContext(
        fmt::format("the first start after an upgrade needs space for a copy of the log, about {} "
                    "bytes, in {}, "
                    "whose files are unchanged",
                    LogBytes(options), log_home));
  }
  if (status.ok() || status.code() == StatusCode::kMismatch) return status;
  if (!IsLeftToOpen(status.code()))
    return status.WithContext(
        "cannot check the replay before the upgrade; the files are unchanged");
  KIWI_LOG(kWarn, "cannot check the replay before the upgrade error=\"{}\"", status.message());
  return {};
}

}  // namespace kiwi::engine
