// Accounts for an import: the report lists what has not arrived, and local files tell later imports what has.
#pragma once

#include <cstdint>
#include <fstream>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace kiwi::ctl {

// Returns the name of a key for messages, such as `the key "a b" in database 2`.
std::string KeyName(uint64_t db, std::string_view key);

// Prints warnings and losses on standard error. Not thread-safe.
class ImportReport {
 public:
  explicit ImportReport(bool keep_going) : keep_going_(keep_going) {}

  // Prints each warning once. Warnings do not change the exit code.
  void Warn(const std::string& text);
  // Lists an item that is missing or different in Kiwi. The import will exit with 1.
  void Miss(const std::string& what, const std::string& why);
  // Calls Miss, and returns StopUnlessKeepGoing().
  Status Refuse(const std::string& what, const std::string& why);
  // Returns the error that ends an import without --keep-going.
  Status StopUnlessKeepGoing() const;

  uint64_t missing() const { return missing_; }

 private:
  const bool keep_going_;
  std::set<std::string> warnings_;
  uint64_t missing_ = 0;
};

// A set of lines that outlasts the import, in a file beside the journal. The file exists only while it has lines.
// I/O errors are warnings. Not thread-safe.
class StateFile {
 public:
  // Reads the file.
  StateFile(const std::string& name, ImportReport* report);

  const std::string& path() const { return path_; }
  const std::set<std::string>& lines() const { return lines_; }
  // Appends to the file, so that several imports may add lines at the same time.
  void Add(const std::string& line);
  void Erase(const std::string& line);

 private:
  void Write(const std::string& text, std::ios::openmode mode);

  ImportReport* const report_;
  const std::string path_;
  std::set<std::string> lines_;
};

// Records in a local file which keys, libraries and users have arrived (docs/decisions/067).
//
// A key that Kiwi lacks after an interrupted import either never arrived, or a client has deleted it. The next
// import must add only the first kind, and only this record tells them apart. The file is a sequence of ids.
// An import works without it, so I/O errors are warnings. Not thread-safe.
class ImportJournal {
 public:
  using Id = uint64_t;
  static Id KeyId(uint64_t db, std::string_view key);
  static Id LibraryId(std::string_view code);

  explicit ImportJournal(ImportReport* report) : report_(report) {}

  // Opens the journal of the cluster with this ClusterFingerprint. If `resume` is false, it forgets earlier imports.
  // The file holds `expected_keys` ids and a fixed reserve.
  void Open(const std::string& fingerprint, bool resume, uint64_t expected_keys);
  // Returns true if an earlier import has recorded `id`.
  bool Had(Id id) const;
  // Returns true if an earlier import has recorded the key, or has overflowed its journal.
  bool MayHaveHad(uint64_t db, std::string_view key) const;
  // Returns true if these rules are the user's last recorded ones, and an earlier import has recorded them.
  bool HadUser(std::string_view name, std::span<const std::string> rules) const;
  // Records and flushes the user's next version. A deleted user has no rules.
  void AddUser(std::string_view name, std::span<const std::string> rules);
  // Buffers the id until Flush.
  void Add(Id id);
  void Flush();
  // Deletes the file.
  void Remove();

 private:
  void Load();
  uint64_t UserVersion(std::string_view name) const;

  ImportReport* const report_;
  std::string path_;
  std::ofstream file_;
  std::vector<Id> earlier_;  // Sorted.
  std::multiset<Id> added_users_;
  uint64_t ids_left_ = 0;
};

}  // namespace kiwi::ctl
