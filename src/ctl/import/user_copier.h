// Copies the ACL users of a running source to Kiwi, which replication does not do.
#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "ctl/import/pipeline.h"
#include "ctl/import/report.h"

namespace kiwi::ctl {

// The copier never removes password protection: Kiwi keeps its `default` user and the import's own
// user if they have one, and no other user becomes `nopass`. Not thread-safe.
class UserCopier {
 public:
  struct Options {
    std::string source_name;         // Without spaces.
    std::string default_password;    // The source's, if known.
    bool channels_are_open = false;  // Before Redis 6.2, every user may use all channels.
  };

  // `record` comes from OpenUserRecord.
  UserCopier(Queryable* source, ShardedPipeline* kiwi, StateFile record, Options options,
             ImportReport* report)
      : source_(source),
        kiwi_(kiwi),
        record_(std::move(record)),
        options_(std::move(options)),
        report_(report) {}

  // Reads the users of both sides, and changes nothing. Call this first. If a side refuses, that is
  // reported, and the other methods do nothing.
  Status Check();
  // Lets Copy overwrite the users that earlier imports have copied.
  void AllowOverwrite() { overwrites_ = true; }
  // Reads the source's users again. After an error, Kiwi may keep rights that the source has
  // revoked.
  Status Refresh();
  // Brings Kiwi's users up to date, except for changes that could lock the import out.
  Status Copy();
  // Copies every change, even one that locks the import out of Kiwi.
  Status CopyAll();
  // Calls Refresh, and reports each change instead of copying it. Does not use Kiwi.
  Status ReportLateChanges();

 private:
  using Rules = std::vector<std::string>;
  using Users = std::map<std::string, Rules>;

  // Returns true if the import can continue, and log in again, after this change.
  bool KeepsAccess(const std::string& name, const Rules& rules) const;
  bool HadPassword(const std::string& name) const;
  bool IsKept(const std::string& name) const;
  // Reports and returns true if the copy could undo an operator's change in Kiwi, or another
  // source's.
  bool YieldsToKiwi(const std::string& name, const Rules& rules);
  bool IsHandled(const std::string& name, const Rules& rules) const;
  Status ListKiwi();
  std::string FindRevoked(const std::string& name, const Rules& rules);
  Status CopyUser(const std::string& name, const Rules& rules);
  Status SetUser(const std::string& name, const Rules& rules);
  Status RecordUnknownRules(const std::string& name, const Rules& rules);
  void ForgetOutdated(const std::string& name, const Rules& rules);
  std::string OwnerLine(const std::string& name) const {
    return name + " from " + options_.source_name;
  }
  std::string PendingLine(const std::string& name) const;
  Status DeleteUser(const std::string& name);
  // Returns the lines of record_ that start with `prefix`.
  std::vector<std::string> Recorded(const std::string& prefix) const;
  bool IsFromSource(const std::string& line) const;
  // Returns true if another source has this user too, and this import may not overwrite it.
  bool IsShared(const std::string& name) const;

  Queryable* const source_;
  ShardedPipeline* const kiwi_;
  // Lines of four kinds, which their leading spaces keep apart:
  //   "NAME from SOURCE"         an import from this source owns or shares the user
  //   "NAME HASH SOURCE"         this version was copied
  //   " NAME +HASH"              a grant, or with "-" a restriction (see FindRevoked)
  //   "  pending NAME (SOURCE)"  the user is left to CopyAll
  StateFile record_;
  const Options options_;
  ImportReport* const report_;
  bool enabled_ = false;
  bool overwrites_ = false;
  std::string login_;  // The import's own user in Kiwi.
  Users before_;       // Kiwi's users without the changes of this import.
  Users listed_;       // Kiwi's users at the last ACL LIST.
  Users wanted_;       // The source's users.
  Users copied_;       // The source's users at the last Copy.
  Users handled_;      // The versions that were copied or reported. A failed removal has no rules.
  std::set<std::string> written_;  // The names that SetUser has written since the last ACL LIST.
};

// Returns the record of the users that imports from any source have copied to a cluster
// (docs/decisions/067).
StateFile OpenUserRecord(const std::string& cluster_id, ImportReport* report);

// Reports, once, the users that an interrupted import had left to UserCopier::CopyAll.
void ReportPendingUsers(StateFile record, ImportReport* report);

}  // namespace kiwi::ctl
