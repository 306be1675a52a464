// The replicated state of a cluster's backups: where they are, up to which moment they restore, and
// when that was last verified. kiwi-ctl reports each fact only after the storage has confirmed it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>

#include "raft/core/types.h"

namespace kiwi::backup {

inline constexpr std::string_view kStateItem = "backups";
// The internal write whose argument is an encoded StateChange.
inline constexpr std::string_view kStateCommand = "_backup";

struct StoredBackup {
  std::string location;
  int64_t unix_ms = 0;  // 0 if there is no backup.

  static auto Fields(auto& b) { return std::tie(b.location, b.unix_ms); }
};

// An archiver's last report. A time of 0 means never.
struct ArchiveState {
  std::string location;        // Empty if the cluster has no archive.
  raft::LogIndex index = 0;    // The last stored entry.
  int64_t backup_unix_ms = 0;  // The newest backup in the archive.

  // The leader's commit index and time when the archiver last had nothing left to store.
  raft::LogIndex complete_index = 0;
  int64_t complete_unix_ms = 0;
  // The archiver promises to raise `complete_index` this often. 0 if it runs only once.
  int64_t patience_ms = 0;
  // False while there is no intact backup from which the stored entries lead to `index`.
  bool restorable = false;
  std::string fault;  // Why something could not be stored or found.

  int64_t drill_unix_ms = 0;     // When the last restore drill began.
  int64_t verified_unix_ms = 0;  // See Manifest::VerifiedUntilUnixMs.
  std::string drill_fault;
  // The backup from which a restore is known to fail.
  int64_t damaged_backup_unix_ms = 0;

  // Returns the time until which a restore has all writes, or 0 if no restore is known to work.
  int64_t restores_until_unix_ms() const { return restorable ? complete_unix_ms : 0; }
  static auto Fields(auto& a) {
    return std::tie(a.location, a.index, a.backup_unix_ms, a.complete_index, a.complete_unix_ms,
                    a.patience_ms, a.restorable, a.fault, a.drill_unix_ms, a.verified_unix_ms,
                    a.drill_fault, a.damaged_backup_unix_ms);
  }
  bool operator==(const ArchiveState&) const = default;
};

// Returns the reason for refusing an archiver whose archive is not the recorded one. The log is
// kept for only one archive, so a second would get gaps.
inline std::string SecondArchiveError(const ArchiveState& recorded) {
  return "another archiver has stored this cluster's log up to entry " +
         std::to_string(recorded.index) + " in " + recorded.location +
         ", perhaps on another machine, and a cluster has only one archive. To replace that "
         "archive, stop its archiver and run RAFT.ARCHIVE FORGET";
}

struct State {
  // Backups carry this metadata item into clones and recovered clusters, which must ignore it.
  uint64_t generation = 0;
  StoredBackup backup;  // The last one of `kiwi-ctl backup`.
  ArchiveState archive;

  StoredBackup NewestBackup() const {
    if (archive.backup_unix_ms <= backup.unix_ms) return backup;
    return {archive.location, archive.backup_unix_ms};
  }
  static auto Fields(auto& s) { return std::tie(s.generation, s.backup, s.archive); }
};

// Replaces the parts of the State that it holds.
struct StateChange {
  uint64_t generation = 0;
  std::optional<StoredBackup> backup = {};
  std::optional<ArchiveState> archive = {};

  static auto Fields(auto& c) { return std::tie(c.generation, c.backup, c.archive); }
};

}  // namespace kiwi::backup
