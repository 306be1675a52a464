#include "backup/file_ledger.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <fstream>
#include <tuple>
#include <utility>

#include "backup/redis_files.h"
#include "base/hash.h"
#include "base/log.h"
#include "config/config.h"
#include "config/file.h"
#include "datadir/small_file.h"
#include "keyspace/rdb/values/file_writer.h"

namespace kiwi::backup {

FileAction ActionFor(FileOrigin origin, bool unused_node) {
  struct Row {
    FileOrigin origin;
    FileAction unused_node;
    FileAction other_node;  // It has held data, or is a member or a cache.
  };
  static constexpr Row kRows[] = {
      {FileOrigin::kSavedLast, FileAction::kNone, FileAction::kNone},
      {FileOrigin::kAdopted, FileAction::kNone, FileAction::kNone},
      {FileOrigin::kAdoptedEarlier, FileAction::kReport, FileAction::kReport},
      {FileOrigin::kKiwi, FileAction::kAdoptAndReportAge, FileAction::kReport},
      {FileOrigin::kRedis, FileAction::kAdopt, FileAction::kReport},
  };
  const Row& row = *std::ranges::find(kRows, origin, &Row::origin);
  return unused_node ? row.unused_node : row.other_node;
}

// --- Recognizing files ---

namespace {

constexpr char kLedgerName[] = "/file-ledger";
constexpr datadir::SmallFileFormat kLedgerFormat{.name = "file ledger", .magic = "KIWI-LDG"};
constexpr int64_t kFileSampleBytes = 4096;

struct stat StatOrZeros(const std::string& path) {
  struct stat file{};
  (void)::stat(path.c_str(), &file);
  return file;
}

std::string SampleOfFile(const std::string& path, int64_t offset) {
  if (!storage::IsRegularFile(path)) return {};
  std::string bytes(kFileSampleBytes, '\0');
  std::ifstream file(path, std::ios::binary);
  file.seekg(std::max<int64_t>(offset, 0)).read(bytes.data(), kFileSampleBytes);
  bytes.resize(static_cast<size_t>(file.gcount()));
  return bytes;
}

std::vector<std::string> PartsOfSource(const std::string& path) {
  const Result<std::vector<std::string>> files = ListSourceFiles(path);
  return files.ok() ? *files : std::vector{path};
}

// The sizes and both ends are enough, because an RDB file ends in a checksum, and an AOF only
// grows.
uint64_t SourceFingerprint(const std::string& path) {
  std::string samples;
  for (const std::string& part : PartsOfSource(path)) {
    const int64_t size = StatOrZeros(part).st_size;
    samples +=
        std::to_string(size) + SampleOfFile(part, 0) + SampleOfFile(part, size - kFileSampleBytes);
  }
  return Checksum64(samples);
}

bool HasAdoptionMark(const std::string& path) {
  const Result<std::string> mark = config::ReadConfigFile(path + kAdoptionMarkSuffix);
  return mark.ok() && *mark == AdoptionMark(path);
}

struct FileStamp {
  static FileStamp Of(const std::string& path) {
    const timespec modified = StatOrZeros(path).st_mtim;
    return {.fingerprint = SourceFingerprint(path),
            .modified_s = modified.tv_sec,
            .modified_ns = modified.tv_nsec,
            .folder_inode = StatOrZeros(storage::ParentPath(path)).st_ino};
  }
  // The same bytes with a new time are a backup that somebody has put back, unless the whole folder
  // has been copied.
  bool Matches(const FileStamp& other) const {
    return fingerprint == other.fingerprint &&
           (folder_inode != other.folder_inode ||
            (modified_s == other.modified_s && modified_ns == other.modified_ns));
  }

  uint64_t fingerprint = 0;
  int64_t modified_s = 0;
  int64_t modified_ns = 0;
  uint64_t folder_inode = 0;

  static auto Fields(auto& f) {
    return std::tie(f.fingerprint, f.modified_s, f.modified_ns, f.folder_inode);
  }
};

// Returns the stamps of `adopted` and of the files that Redis would ignore in its favor.
std::vector<FileStamp> StampsFrom(const std::vector<SourceFile>& sources,
                                  const std::string& adopted) {
  std::vector<FileStamp> stamps;
  for (const SourceFile& source : sources) {
    // Kiwi does not update an AOF, so its own RDB file may be the newer one.
    if (source.path == adopted || (!stamps.empty() && !ClusterOfRdbFile(source.path)))
      stamps.push_back(FileStamp::Of(source.path));
  }
  return stamps;
}

bool PersistsOnlyBySave(const config::Config& config) {
  return config.GetText("storage.backend") == "memory" && config.GetNumber("raft.port") == 0 &&
         config.IsExplicit("save") && config.IsExplicit("appendonly") &&
         config.GetText("storage.encryption-key-file").empty() &&
         config.GetText("storage.encryption-key-command").empty();
}

}  // namespace

std::optional<uint64_t> ClusterOfRdbFile(const std::string& path) {
  return rdb::ReadClusterId(SampleOfFile(path, 0));
}

int64_t TimeOfRdbFile(const std::string& path) {
  const int64_t stored_s = rdb::ReadCreationTime(SampleOfFile(path, 0));
  const int64_t modified_s = StatOrZeros(path).st_mtime;
  return stored_s > 0 ? std::min(stored_s, modified_s) : modified_s;
}

std::string AdoptionMark(const std::string& path) {
  std::string mark;
  for (const std::string& part : PartsOfSource(path)) {
    const struct stat file = StatOrZeros(part);
    mark += fmt::format("size={} modified={}.{:09}\n", file.st_size, file.st_mtim.tv_sec,
                        file.st_mtim.tv_nsec);
  }
  return mark;
}

// --- The ledger ---

struct FileLedger::Contents {
  uint64_t cluster_id = 0;       // The cluster for which `saved` and `adopted` hold.
  std::vector<FileStamp> saved;  // Both the old and the new file while one replaces the other.
  std::vector<FileStamp> adopted;
  std::vector<std::string> kept;  // The names of the renamed files that are still to report.

  static auto Fields(auto& c) { return std::tie(c.cluster_id, c.saved, c.adopted, c.kept); }
};

FileLedger::FileLedger(const config::Config& config, const std::string& dir, uint64_t cluster_id)
    : dir_(storage::AbsolutePath(dir)),
      rdb_path_(storage::AbsolutePath(dir + "/" + config.GetText("dbfilename"))),
      cluster_id_(cluster_id),
      rdb_is_only_copy_(PersistsOnlyBySave(config)) {
  const auto add = [&](const std::string& name, bool is_aof) {
    candidates_.push_back({storage::AbsolutePath(dir + "/" + name), is_aof});
    // The default dir of Redis is the working directory.
    if (!config.Configured("dir")) candidates_.push_back({storage::AbsolutePath(name), is_aof});
  };
  const std::string aof = config.GetText("appendfilename");
  add(config.GetText("appenddirname") + "/" + aof + ".manifest", /*is_aof=*/true);
  add(aof, /*is_aof=*/true);
  add(config.GetText("dbfilename"), /*is_aof=*/false);
}

FileLedger::Contents FileLedger::Read() const {
  const auto stored = kLedgerFormat.Read<Contents>(dir_ + kLedgerName);
  Contents contents = stored.ok() ? stored->value_or(Contents()) : Contents();
  std::erase_if(contents.kept,
                [this](const std::string& name) { return !storage::Exists(dir_ + "/" + name); });
  if (std::exchange(contents.cluster_id, cluster_id_) != cluster_id_) {
    contents.saved.clear();
    contents.adopted.clear();
  }
  return contents;
}

Status FileLedger::Write(const Contents& contents) const {
  return storage::ReplaceFile(dir_ + kLedgerName, kLedgerFormat.Pack(contents));
}

std::vector<SourceFile> FileLedger::Sources() const {
  std::vector<SourceFile> sources = candidates_;
  std::erase_if(sources, [](const SourceFile& source) {
    return !storage::Exists(source.path) || storage::IsDirectory(source.path);
  });
  return sources;
}

std::optional<SourceFile> FileLedger::FileOfEveryStart() const {
  for (const SourceFile& source : Sources()) {
    if (rdb_is_only_copy_ && !source.is_aof) return source;
  }
  return std::nullopt;
}

FileOrigin FileLedger::Classify(const std::string& path, const Contents& contents) const {
  if (rdb_is_only_copy_ && storage::FileName(path) == storage::FileName(rdb_path_))
    return FileOrigin::kSavedLast;
  const FileStamp found = FileStamp::Of(path);
  const auto matches = [&found](const FileStamp& known) { return known.Matches(found); };
  if (path == rdb_path_ && std::ranges::any_of(contents.saved, matches))
    return FileOrigin::kSavedLast;
  if (std::ranges::any_of(contents.adopted, matches)) return FileOrigin::kAdopted;
  if (HasAdoptionMark(path)) return FileOrigin::kAdoptedEarlier;
  return ClusterOfRdbFile(path) ? FileOrigin::kKiwi : FileOrigin::kRedis;
}

FileOrigin FileLedger::OriginOf(const std::string& path) const {
  MutexLock lock(mu_);
  return Classify(path, Read());
}

std::vector<std::string> FileLedger::IgnoredFiles() const {
  MutexLock lock(mu_);
  const Contents contents = Read();
  std::vector<std::string> paths;
  for (const SourceFile& source : Sources()) {
    if (ActionFor(Classify(source.path, contents), /*unused_node=*/false) == FileAction::kReport)
      paths.push_back(source.path);
  }
  for (const std::string& name : contents.kept) paths.push_back(dir_ + "/" + name);
  return paths;
}

Status FileLedger::RecordAdoption(const std::string& path) {
  MutexLock lock(mu_);
  Contents contents = Read();
  contents.adopted = StampsFrom(Sources(), path);
  return Write(contents);
}

Status FileLedger::RecordFilesOfVersion11() {
  MutexLock lock(mu_);
  Contents contents = Read();
  const std::string before = kLedgerFormat.Pack(contents);
  const std::vector<SourceFile> sources = Sources();
  const auto marked = std::ranges::find_if(sources, HasAdoptionMark, &SourceFile::path);
  if (marked != sources.end() && contents.adopted.empty())
    contents.adopted = StampsFrom(sources, marked->path);
  if (ClusterOfRdbFile(rdb_path_) == cluster_id_) {
    // Every save sets a time in whole seconds.
    const FileStamp found = FileStamp::Of(rdb_path_);
    if (found.modified_ns == 0 &&
        (contents.saved.empty() || found.modified_s >= contents.saved.front().modified_s)) {
      contents.saved = {found};
    } else if (contents.saved.empty() && Classify(rdb_path_, contents) != FileOrigin::kAdopted) {
      // The file is a copy, perhaps with its whole folder. Keep it, but raise no condition.
      contents.adopted.push_back(found);
    }
  }
  return kLedgerFormat.Pack(contents) == before ? Status() : Write(contents);
}

// The ledger names each file before it appears, so a crash neither hides a foreign file nor makes
// the node's own file a foreign one.
Status FileLedger::CommitSave(storage::NewFile* file) {
  if (rdb_is_only_copy_) return file->Commit();
  MutexLock lock(mu_);
  Contents contents = Read();
  const FileOrigin origin =
      storage::IsRegularFile(rdb_path_) ? Classify(rdb_path_, contents) : FileOrigin::kSavedLast;
  std::string kept;
  for (int n = 1; kept.empty() || storage::Exists(kept); ++n)
    kept = fmt::format("{}.kept-{}", rdb_path_, n);
  if (ActionFor(origin, /*unused_node=*/false) == FileAction::kReport)
    contents.kept.insert(contents.kept.begin(), storage::FileName(kept));
  const FileStamp saved = FileStamp::Of(file->partial_path());
  const FileStamp old = FileStamp::Of(rdb_path_);
  contents.saved = {saved};
  if (origin == FileOrigin::kSavedLast) contents.saved.push_back(old);
  KIWI_RETURN_IF_ERROR(Write(contents));

  if (origin != FileOrigin::kSavedLast) {
    KIWI_RETURN_IF_ERROR(storage::Move(rdb_path_, kept));
    KIWI_LOG(kWarn, "renamed an RDB file that this node has not saved last file=\"{}\"", kept);
  }
  KIWI_RETURN_IF_ERROR(file->Commit());

  // If the old file comes back, somebody wants to restore it.
  contents.saved = {saved};
  std::erase_if(contents.adopted,
                [&old](const FileStamp& known) { return known.fingerprint == old.fingerprint; });
  (void)Write(contents);  // The save has succeeded even if this fails.
  return {};
}

}  // namespace kiwi::backup
