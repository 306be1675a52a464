// Tells where the RDB files and AOFs in a node's folder come from, and has the table that decides
// what happens to each.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "storage/fs/filesystem.h"

namespace kiwi::config {
class Config;
}

namespace kiwi::backup {

enum class FileOrigin : uint8_t {
  kSavedLast,       // The result of this node's last save.
  kAdopted,         // The source of this node's data, or a file that this source has superseded.
  kAdoptedEarlier,  // The source of data that have been removed from the directory since.
  kKiwi,            // Any other RDB file that Kiwi has saved.
  kRedis,           // A file of another server.
};

enum class FileAction : uint8_t { kNone, kReport, kAdopt, kAdoptAndReportAge };

// A node is unused if it has a disk and no raft.port, and has never held data.
FileAction ActionFor(FileOrigin origin, bool unused_node);

struct SourceFile {
  std::string path;  // Absolute. An RDB file, an AOF, or the manifest of an AOF.
  bool is_aof = false;
};

// The methods are thread-safe, and block on the disk. The ledger is a file in the data directory.
// If it is lost or damaged, the node's own files count as foreign, so none is overwritten.
class FileLedger {
 public:
  // `cluster_id` is 0 for a directory without data.
  FileLedger(const config::Config& config, const std::string& dir, uint64_t cluster_id);

  // Returns the existing files, in the order in which Redis with `appendonly yes` prefers them.
  std::vector<SourceFile> Sources() const;
  // Returns true for a single node without a log that has `save ""` and `appendonly no`. As in
  // Redis, each start loads the RDB file, whoever wrote it, and SAVE replaces it. No ledger is
  // kept.
  bool rdb_is_only_copy() const { return rdb_is_only_copy_; }
  // Returns the RDB file of such a node, if there is one.
  std::optional<SourceFile> FileOfEveryStart() const;
  FileOrigin OriginOf(const std::string& path) const KIWI_EXCLUDES(mu_);
  // Returns the paths of the files to report, including those that CommitSave has renamed.
  std::vector<std::string> IgnoredFiles() const KIWI_EXCLUDES(mu_);
  // Returns the path of the text file that says what adopted data lack. The operator deletes it.
  std::string notes_path() const { return dir_ + "/adoption-notes.txt"; }

  // Records that the node's data come from `path`, which is one of Sources().
  Status RecordAdoption(const std::string& path) KIWI_EXCLUDES(mu_);
  // Records the files that version 0.11, which keeps no ledger, has saved or adopted.
  Status RecordFilesOfVersion11() KIWI_EXCLUDES(mu_);
  // Commits `file` as the RDB file. First renames a file of that name which this node has not saved
  // last, because it may be the only copy of its data.
  Status CommitSave(storage::NewFile* file) KIWI_EXCLUDES(mu_);

 private:
  struct Contents;
  Contents Read() const KIWI_REQUIRES(mu_);
  Status Write(const Contents& contents) const KIWI_REQUIRES(mu_);
  FileOrigin Classify(const std::string& path, const Contents& contents) const;

  const std::string dir_;
  const std::string rdb_path_;
  const uint64_t cluster_id_;
  const bool rdb_is_only_copy_;
  std::vector<SourceFile> candidates_;  // Constant after construction.
  mutable Mutex mu_;                    // Guards the ledger and the name of the RDB file.
};

// Returns the id of the Kiwi cluster that has saved this RDB file. Returns nullopt if the file is
// unreadable or comes from another program.
std::optional<uint64_t> ClusterOfRdbFile(const std::string& path);
// Returns the Unix time, in seconds, of the data in an RDB file that Kiwi has saved.
int64_t TimeOfRdbFile(const std::string& path);

// The mark of an adoption lies beside the original, so that it outlives the node's own files. Its
// text changes whenever the files at `path` do.
inline constexpr char kAdoptionMarkSuffix[] = ".adopted";
std::string AdoptionMark(const std::string& path);

}  // namespace kiwi::backup
