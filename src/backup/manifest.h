// The manifest lists an archive's files and their sizes. It is updated only after those files are
// durable. So any data that it does not list is left over from a crash, and any listed data that is
// missing means damage, even at the end of the archive.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::backup {

struct Backup {
  raft::LogIndex index = 0;  // The backup covers the log up to this entry.
  raft::Term term = 0;
  int64_t unix_ms = 0;  // When the backup began, by the archiver's clock.
  std::string stamp;    // The serving node's build id, feature level and encryption key id.

  std::string FileName() const;
  static auto Fields(auto& b) { return std::tie(b.index, b.term, b.unix_ms, b.stamp); }
  bool operator==(const Backup&) const = default;
};

struct LogFile {
  raft::LogIndex first = 0;
  raft::LogIndex last = 0;
  uint64_t bytes = 0;

  std::string FileName() const;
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

// Returns kNotFound if `dir` has no manifest.
Result<Manifest> ReadManifest(const std::string& dir);
// The manifest is durable when this returns. The caller must hold the directory's lock.
Status WriteManifest(const std::string& dir, const Manifest& manifest);

// Returns the names of the backups and log files in `dir`, whether a manifest lists them or not.
std::vector<std::string> ListArchiveFiles(const std::string& dir);
// Returns the subfolders that hold the archives of earlier generations. Writer::Follow creates one
// after each recovery of the cluster.
std::vector<std::string> ListEarlierArchives(const std::string& dir);
inline constexpr std::string_view kEarlierPrefix = "generation-";
// Returns true if `dir` holds an archive, even a damaged one.
bool IsArchive(const std::string& dir);

}  // namespace kiwi::backup
