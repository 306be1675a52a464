// The bookkeeping of an import. ImportReport lists what could not be imported. Local state files
// tell later imports what has been imported, and lock files keep concurrent imports apart.
#pragma once

#include <cstdint>
#include <fstream>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// Returns the name of a key for messages, such as `the key "a b" in database 2`.
std::string KeyName(uint64_t db, std::string_view key);

// Prints warnings and losses on standard error. Not thread-safe.
class ImportReport {
 public:
  explicit ImportReport(bool keep_going) : keep_going_(keep_going) {}

  // Prints each warning once. Warnings do not change the exit code.
  void Warn(const std::string& text);
  // Reports an item that is missing or different in Kiwi. The import will then exit with code 1.
  void Miss(const std::string& what, const std::string& why);
  // Calls Miss, and returns StopUnlessKeepGoing().
  Status Refuse(const std::string& what, const std::string& why);
  // Returns ok with --keep-going, and otherwise an error that ends the import.
  Status StopUnlessKeepGoing() const;

  uint64_t missing() const { return missing_; }

 private:
  const bool keep_going_;
  std::set<std::string> warnings_;
  uint64_t missing_ = 0;
};

// Locks out other imports into this cluster by the same OS user, until *lock is closed. Returns
// kBusy if such an import is running. Only the lock holder may modify Kiwi or the local state files
// for this cluster. I/O errors only cause warnings.
Status LockCluster(const std::string& cluster_id, storage::Descriptor* lock, ImportReport* report);

// Prevents an --unpause by the same OS user from affecting servers that a running import has
// paused. The locks are held until the object is destroyed. A process may have only one such
// object. I/O errors are warnings. Not thread-safe.
class ServerLocks {
 public:
  enum class Purpose { kPause, kUnpause };

  explicit ServerLocks(ImportReport* report);

  // Returns kBusy if another process has locked the server, unless both locks are for kPause.
  Status Lock(const std::string& run_id, Purpose purpose);

 private:
  ImportReport* const report_;
  storage::Descriptor file_;
};

// A set of text lines that persists between imports, stored in the same folder as the
// ImportJournal. The file is deleted when the set is empty. Each change is durable when its call
// returns. I/O errors only cause warnings. Not thread-safe.
class StateFile {
 public:
  // Reads the file.
  StateFile(const std::string& name, ImportReport* report);

  const std::string& path() const { return path_; }
  const std::set<std::string>& lines() const { return lines_; }
  void Add(const std::string& line) { AddAll({line}); }
  void AddAll(const std::vector<std::string>& lines);  // Syncs once.
  void Erase(const std::string& line);
  // Erases the lines that end with `suffix`, here and in all other files whose names start with
  // `prefix`.
  void EraseEverywhere(std::string_view prefix, std::string_view suffix);

 private:
  void WarnUnrecorded();

  ImportReport* const report_;
  const std::string path_;
  std::set<std::string> lines_;
};

// Records in a local file which keys have been imported from one source (docs/decisions/067).
//
// If Kiwi lacks a key after an interrupted import, either the key was never imported, or a client
// has deleted it since. The next import must add only the first kind, and only the journal can tell
// the two apart. The file is a sequence of key ids. An import works without it, so I/O errors only
// cause warnings. Not thread-safe.
class ImportJournal {
 public:
  using Id = uint64_t;
  // Hashes the key without its database number, because MOVE, COPY and SWAPDB take keys to other
  // databases.
  static Id KeyId(std::string_view key);

  explicit ImportJournal(ImportReport* report) : report_(report) {}

  // Opens the journal of `source` for appending. If `resume` is true, first reads the existing
  // journals of all sources; otherwise deletes them. The journal accepts up to `expected_keys` new
  // ids, plus a fixed reserve.
  void Open(const std::string& cluster_id, const std::string& source, bool resume,
            uint64_t expected_keys);
  // Returns true if an earlier import from any source has recorded the key, or may have imported it
  // after its journal was full.
  bool MayHaveHad(std::string_view key) const;
  // Works like MayHaveHad, but only for this source.
  bool MayHaveHadFromSource(std::string_view key) const;
  // Returns true if an earlier import from this source has recorded keys.
  bool resumes() const { return !own_.empty(); }
  // Buffers the id until Flush.
  void Add(Id id);
  void Flush();
  // Deletes this source's journal. Requires Open.
  void Finish();

 private:
  // Appends the file's ids to *ids.
  void Load(const std::string& path, std::vector<Id>* ids);

  ImportReport* const report_;
  std::string path_;
  std::ofstream file_;
  // The sorted key ids that earlier imports recorded, from this source (own_) and from other
  // sources (others_).
  std::vector<Id> own_;
  std::vector<Id> others_;
  uint64_t ids_left_ = 0;
};

}  // namespace kiwi::ctl
