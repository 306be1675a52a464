// Copies the ACL users of a running source to Kiwi, which replication does not do.
#pragma once

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "ctl/import/dispatcher.h"
#include "ctl/import/import_journal.h"
#include "ctl/import/import_report.h"

namespace kiwi::ctl {

// A UserCopier never takes a password away: Kiwi keeps its `default` user and the user of the import
// if they have one, and no other user becomes `nopass`. One thread.
class UserCopier {
 public:
  struct Options {
    std::string
        default_password;  // This is the password of the source's `default`, if it is known.
    bool channels_are_open = false;  // Before Redis 6.2, every user may use all channels.
  };

  UserCopier(Queryable* source, Dispatcher* kiwi, ImportJournal* journal, Options options,
             ImportReport* report)
      : source_(source),
        kiwi_(kiwi),
        journal_(journal),
        options_(std::move(options)),
        report_(report) {}

  // Reads the users of both sides, and changes nothing. Call this first. If a side refuses, that is
  // reported, and the other methods do nothing.
  Status Check();
  // Reads the users of the source again. The last ones stay if it does not answer.
  void Refresh();
  // Brings Kiwi's users up to date, except for changes that could lock the import out.
  Status Copy();
  // Also makes those changes. The import may be unable to use Kiwi afterwards.
  Status CopyAll();

 private:
  using Rules = std::vector<std::string>;
  using Users = std::map<std::string, Rules>;

  // Returns true if the import can go on, and log in again, after this change.
  bool KeepsAccess(const std::string& name, const Rules& rules) const;
  bool HadPassword(const std::string& name) const;
  bool IsKept(const std::string& name) const;
  // Returns true, after a warning, if the copy would undo what somebody has chosen in Kiwi.
  bool YieldsToKiwi(const std::string& name, const Rules& rules, bool is_first);
  bool IsHandled(const std::string& name, const Rules& rules) const;
  Status CopyUser(const std::string& name, const Rules& rules);
  Status SetUser(const std::string& name, Rules rules);

  Queryable* const source_;
  Dispatcher* const kiwi_;
  ImportJournal* const journal_;
  const Options options_;
  ImportReport* const report_;
  bool enabled_ = false;
  std::string login_;  // The import is this user in Kiwi.
  Users before_;       // Kiwi had these users at the start.
  Users wanted_;       // The source has these users.
  Users handled_;      // These versions were copied or reported.
};

}  // namespace kiwi::ctl
