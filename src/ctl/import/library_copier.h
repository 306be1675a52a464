// Copies the function libraries of a source to Kiwi (docs/decisions/067).
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "ctl/import/report.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// Tracks the function libraries of each source server, and copies them to Kiwi. The `server`
// parameters are indexes into the source's list of servers. Not thread-safe.
//
// Only Copy modifies Kiwi. It replaces or deletes an existing library in two cases: an import
// loaded that version and no other source has it, or the operator has agreed to overwrite it. All
// other conflicts are reported.
class LibraryCopier {
 public:
  LibraryCopier(Queryable* kiwi, ImportReport* report) : kiwi_(kiwi), report_(report) {}

  // Reads the state file that lists the libraries loaded by earlier imports. Call this first. If
  // `same_source` is true, the libraries loaded earlier from `source` are treated as if this import
  // had loaded them.
  void Open(const std::string& cluster_id, const std::string& source, bool same_source);
  // Allows Copy to overwrite the libraries that Kiwi has now. Returns the names of the libraries
  // that this call puts at risk, for the operator to confirm.
  Result<std::string> AllowOverwrite();
  // Allows Copy to reload libraries that were deleted in Kiwi after an earlier import.
  void AllowReload() { reloads_ = true; }
  // Prevents Copy from deleting the libraries that earlier imports loaded. Use this if the source's
  // libraries cannot be listed.
  void Disown() { ours_.clear(); }

  // Returns the libraries of one source server. The caller may modify them.
  Libraries& of(size_t server) { return servers_[server]; }
  Status Add(size_t server, const std::string& code);
  // Applies a FUNCTION command to the server's libraries, and calls Copy.
  Status Replay(size_t server, const Command& command);
  // Brings Kiwi's libraries up to date. The libraries of all source servers must be known by now.
  Status Copy();

  bool IsOurs(const std::string& code) const;
  size_t count() const { return handled_.size(); }

 private:
  bool MayReplace(const std::string& code) const {
    return IsOurs(code) || given_up_.contains(code);
  }
  Status Load(const std::string& name, const std::string& code, const std::string& in_kiwi);
  Status RestoreMissing(const Libraries& deleted);
  void Forget(const std::string& code);

  Queryable* const kiwi_;
  ImportReport* const report_;
  std::string source_;
  // The state file. Has one line for each pair of a loaded library version and a source that has
  // it.
  std::optional<StateFile> record_;
  std::set<std::string> ours_;  // Hashes of the library versions that only this source has.
  // Source code of the library versions that the operator has agreed to overwrite.
  std::set<std::string> given_up_;
  std::map<size_t, Libraries> servers_;
  Libraries handled_;  // The library versions that were already copied or reported.
  bool reloads_ = false;
};

}  // namespace kiwi::ctl
