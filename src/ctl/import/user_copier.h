// Copies the ACL users of a running source to Kiwi. The replication stream does not include them.
#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "ctl/import/pipeline.h"
#include "ctl/import/report.h"

namespace kiwi::ctl {

// The copier never removes password protection. If Kiwi's `default` user or the user that the
// import logs in as has a password, that user is left unchanged. No other user is changed to
// `nopass`. Not thread-safe.
class UserCopier {
 public:
  struct Options {
    std::string source_name;         // Without spaces.
    std::string default_password;    // The password of the source's default user, if known.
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

  // Reads the ACL users of the source and of Kiwi, without modifying them. Call this first. If
  // either server refuses to list its users, this is reported, and the other methods then do
  // nothing.
  Status Check();
  // Lets Copy overwrite the users that earlier imports have copied.
  void AllowOverwrite() { overwrites_ = true; }
  // Reads the source's ACL users again. If this fails, Kiwi may keep permissions that the source
  // has revoked.
  Status Refresh();
  // Brings Kiwi's users up to date, except for changes that could lock the import out.
  Status Copy();
  // Copies every change, even one that locks the import out of Kiwi.
  Status CopyAll();
  // Calls Refresh, and reports each ACL change instead of copying it. Sends nothing to Kiwi.
  Status ReportLateChanges();

 private:
  using Rules = std::vector<std::string>;
  using Users = std::map<std::string, Rules>;

  // Returns true if the import can continue, and log in again, after this change.
  bool KeepsAccess(const std::string& name, const Rules& rules) const;
  bool HadPassword(const std::string& name) const;
  bool IsKept(const std::string& name) const;
  // Returns true, and reports it, if the user must be left unchanged because copying it could undo
  // a change that the operator or an import from another source has made in Kiwi.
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
  // Returns true if this import may not overwrite the user because another source has it too.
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
  // The user definitions that were already copied or reported. A user whose removal failed has an
  // entry without rules.
  Users handled_;
  std::set<std::string> written_;  // The names that SetUser has written since the last ACL LIST.
};

// Opens the state file that lists the ACL users which imports from any source have copied to this
// cluster (docs/decisions/067).
StateFile OpenUserRecord(const std::string& cluster_id, ImportReport* report);

// Reports the ACL users that an interrupted import had deferred to UserCopier::CopyAll and never
// copied. Each is reported only once.
void ReportPendingUsers(StateFile record, ImportReport* report);

}  // namespace kiwi::ctl
