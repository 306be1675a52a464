// Remembers what an import has brought to Kiwi, in a file on this machine (docs/decisions/067).
//
// A key that Kiwi lacks after an interrupted import has either never arrived, or a client has deleted
// it. The next import must add the first kind and not the second, and only this record tells them apart.
#pragma once

#include <cstdint>
#include <fstream>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "ctl/import/import_report.h"

namespace kiwi::ctl {

// The file is a sequence of ids. An import works without it, so errors are only warnings. One thread.
class ImportJournal {
 public:
  using Id = uint64_t;
  static Id KeyId(uint64_t db, std::string_view key);
  static Id LibraryId(std::string_view code);
  static Id UserId(std::string_view name, std::span<const std::string> rules);

  explicit ImportJournal(ImportReport* report) : report_(report) {}

  // Opens the journal of the cluster with this ClusterFingerprint. If `resume` is false, it forgets earlier imports.
  // `expected_keys` helps to bound the file.
  void Open(const std::string& fingerprint, bool resume, uint64_t expected_keys);
  // Returns true if Open has found the record of an earlier import.
  bool resumed() const { return !earlier_.empty(); }
  // Returns true if an earlier import has brought this.
  bool Had(Id id) const;
  // Also returns true if that import has brought more keys than its journal could take.
  bool MayHaveHad(uint64_t db, std::string_view key) const;
  // Records that this has arrived. The record is buffered until Flush.
  void Add(Id id);
  void Flush();
  // Deletes the file.
  void Remove();

  // Returns the path of the file whose existence says that clients have moved to this cluster. It is empty if
  // the environment names no folder.
  static std::string CutoverPath(const std::string& cluster_id);
  // Creates that file. Call this after Open.
  void RecordCutover(const std::string& cluster_id);

 private:
  void Load();

  ImportReport* const report_;
  std::string path_;
  std::ofstream file_;
  std::vector<Id> earlier_;  // The ids are sorted.
  uint64_t room_ = 0;        // The file takes this many more ids.
};

}  // namespace kiwi::ctl
