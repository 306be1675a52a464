// The manifest lists an archive's files and their sizes. It is updated only after those files are
// durable. So any data that it does not list is left over from a crash, and any listed data that is
// missing means damage, even at the end of the archive.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::backup {

// The outcome of the last restore drill of a period, which is a backup and the entries up to the
// next one.
struct DrillOutcome {
  int64_t unix_ms = 0;  // When the drill began, or 0 if the period has had none.
  // The last entry that the drill was to replay, and the time until which that covers all writes.
  raft::LogIndex last_index = 0;
  int64_t until_unix_ms = 0;
  std::string fault;  // Empty if the drill has passed.

  static auto Fields(auto& d) {
    return std::tie(d.unix_ms, d.last_index, d.until_unix_ms, d.fault);
  }
  bool operator==(const DrillOutcome&) const = default;
};

struct Backup {
  raft::LogIndex index = 0;  // The backup covers the log up to this entry.
  raft::Term term = 0;
  int64_t unix_ms = 0;  // When the backup began, by the archiver's clock.
  std::string stamp;    // The serving node's build id, feature level and encryption key id.
  // The most memory that the data have taken in a node until the next backup, or 0 if unknown.
  uint64_t data_bytes = 0;
  DrillOutcome drill = {};

  std::string FileName() const;
  std::string ObjectName() const;  // Needs only unix_ms.
  static auto Fields(auto& b) {
    return std::tie(b.index, b.term, b.unix_ms, b.stamp, b.data_bytes, b.drill);
  }
  bool operator==(const Backup&) const = default;
};

struct LogFile {
  raft::LogIndex first = 0;
  raft::LogIndex last = 0;
  uint64_t bytes = 0;

  std::string FileName() const;
  std::string ObjectName() const;
  static auto Fields(auto& l) { return std::tie(l.first, l.last, l.bytes); }
  bool operator==(const LogFile&) const = default;
};

// A range of entries that the nodes compacted before the archiver had stored them.
struct Gap {
  raft::LogIndex first = 0;
  raft::LogIndex last = 0;

  Status ToStatus() const;
};

struct Manifest {
  // The archived cluster. All three are 0 in a new archive.
  uint64_t cluster_id = 0;
  uint32_t shard = 0;
  uint64_t generation = 0;
  raft::LogIndex last_index = 0;  // The archiver continues after this entry.
  // The term of entry `last_index`, or 0 if the archive does not hold that entry.
  raft::Term last_term = 0;
  uint64_t last_fingerprint = 0;  // Valid unless last_term is 0. See frame.h.
  std::vector<Backup> backups;    // Oldest first, like the log files.
  std::vector<LogFile> logs;

  // Returns the last entry of the period that begins with backups[i].
  raft::LogIndex EndOfPeriod(size_t i) const;
  // Returns the time until which drills have replayed all writes since the oldest backup without a
  // finding, or 0.
  int64_t VerifiedUntilUnixMs() const;
  // Returns the gaps after the oldest backup.
  std::vector<Gap> Gaps() const;
  // Returns true if there is a backup, and no gap between the newest backup and last_index.
  bool Restorable() const;
  // Returns true if the log files are in ascending order, do not overlap, and do not extend past
  // last_index.
  bool Valid() const;
  static auto Fields(auto& m) {
    return std::tie(m.cluster_id, m.shard, m.generation, m.last_index, m.last_term,
                    m.last_fingerprint, m.backups, m.logs);
  }
  bool operator==(const Manifest&) const = default;
};

std::string EncodeManifest(const Manifest& manifest);
Result<Manifest> DecodeManifest(std::string_view bytes);

// Below, `dir` is a location, and a bucket fails as location.h describes.

// Returns kNotFound if `dir` has no manifest. For a bucket, stores the manifest's ETag in `etag`.
Result<Manifest> ReadManifest(const std::string& dir, std::string* etag = nullptr);
// The manifest is durable when this returns. In a directory, the caller must hold the lock. In a
// bucket, `etag` takes the place of the lock: it holds the ETag of the manifest to replace, or is
// empty if there is none, and receives the new one. Returns kBusy if it is out of date.
Status WriteManifest(const std::string& dir, const Manifest& manifest, std::string* etag = nullptr);

// Says where the backups and log files of an archive are. Objects can be neither appended to nor
// moved. So an archive that is written to a bucket has other names, and keeps each generation in a
// subfolder from the start. An archive keeps its layout when it is copied to or from a bucket.
struct Layout {
  std::string folder;
  bool objects = false;

  // Returns the layout in which a Writer stores the files of `generation`.
  static Layout ForWriting(const std::string& dir, uint64_t generation);
  // Returns the layout of an existing archive.
  static Result<Layout> Find(const std::string& dir, const Manifest& manifest);

  // `file` is a Backup or a LogFile.
  std::string NameOf(const auto& file) const {
    return objects ? file.ObjectName() : file.FileName();
  }
  std::string PathOf(const auto& file) const { return folder + "/" + NameOf(file); }
};

// Returns the names of the backups and log files in `dir`, whether a manifest lists them or not.
Result<std::vector<std::string>> ListArchiveFiles(const std::string& dir);
// Returns the subfolders that hold the archives of earlier generations. Writer::Follow creates one
// after each recovery of the cluster.
Result<std::vector<std::string>> ListEarlierArchives(const std::string& dir);
inline constexpr std::string_view kEarlierPrefix = "generation-";
// Returns true if `dir` holds an archive, even a damaged one. Returns false if a bucket fails,
// so the caller must go on to read `dir` in some way that reports the failure.
bool IsArchive(const std::string& dir);

}  // namespace kiwi::backup
