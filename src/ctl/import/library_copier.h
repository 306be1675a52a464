// Copies the function libraries of a source to Kiwi (docs/decisions/067).
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "ctl/import/report.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// Tracks the function libraries of each source server; the `server` parameters are indexes into the
// source's servers. Only Copy changes Kiwi. It replaces or deletes a library only if an import
// loaded that version and no other source has it, or if the operator has agreed to overwrite it. It
// reports all other conflicts. Not thread-safe.
class LibraryCopier {
 public:
  LibraryCopier(Queryable* kiwi, ImportReport* report) : kiwi_(kiwi), report_(report) {}

  // Reads the record of earlier imports. Call this first. With `same_source`, libraries that an
  // earlier import loaded from `source` are treated as if this import had loaded them.
  void Open(const std::string& cluster_id, const std::string& source, bool same_source);
  // Lets Copy overwrite Kiwi's present libraries. Returns the newly affected names, which the
  // operator must confirm.
  Result<std::string> AllowOverwrite();
  // Lets Copy load libraries again that were deleted in Kiwi after an earlier import.
  void AllowReload() { reloads_ = true; }
  // Keeps the libraries of earlier imports. Use this if the source's libraries are unknown.
  void Disown() { ours_.clear(); }

  // Returns the libraries of one source server. The caller may modify them.
  Libraries& of(size_t server) { return servers_[server]; }
  Status Add(size_t server, const std::string& code);
  // Applies a FUNCTION command to the server's libraries, and calls Copy.
  Status Replay(size_t server, const Command& command);
  // Brings Kiwi up to date. Requires that all libraries of the source are known.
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
  // The state file, with one line for each loaded version and each source that has it.
  std::optional<StateFile> record_;
  std::set<std::string> ours_;      // Hashes of the versions that belong to this source alone.
  std::set<std::string> given_up_;  // Code of the versions that the operator allows overwriting.
  std::map<size_t, Libraries> servers_;
  Libraries handled_;  // The versions that were copied or reported.
  bool reloads_ = false;
};

}  // namespace kiwi::ctl
