// Copies the ACL users of a running source to Kiwi, which replication does not do.
#pragma once

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "ctl/import/pipeline.h"
#include "ctl/import/report.h"

namespace kiwi::ctl {

// Never removes a password: Kiwi keeps its `default` user and the import's own user if they have one, and
// no other user becomes `nopass`. Not thread-safe.
class UserCopier {
 public:
  struct Options {
    std::string default_password;    // The source's, if known.
    bool channels_are_open = false;  // Before Redis 6.2, every user may use all channels.
    bool replace = false;            // Overwrites users that an earlier import has copied.
  };

  // `copied` lists the users that any import from this source has set, so that their deletion can follow.
  UserCopier(Queryable* source, ShardedPipeline* kiwi, ImportJournal* journal, StateFile* copied,
             Options options, ImportReport* report)
      : source_(source),
        kiwi_(kiwi),
        journal_(journal),
        copied_(copied),
        options_(std::move(options)),
        report_(report) {}

  // Reads the users of both sides, and changes nothing. Call this first. If a side refuses, that is
  // reported, and the other methods do nothing.
  Status Check();
  // Reads the source's users again. Keeps the previous list if the source does not answer.
  void Refresh();
  // Brings Kiwi's users up to date, except for changes that could lock the import out.
  Status Copy();
  // Copies every change, even one that locks the import out of Kiwi.
  Status CopyAll();
  // Calls Refresh, and reports each change instead of copying it. Does not use Kiwi.
  void ReportLateChanges();

 private:
  using Rules = std::vector<std::string>;
  using Users = std::map<std::string, Rules>;

  // Returns true if the import can continue, and log in again, after this change.
  bool KeepsAccess(const std::string& name, const Rules& rules) const;
  bool HadPassword(const std::string& name) const;
  bool IsKept(const std::string& name) const;
  // Warns and returns true if the copy would undo an operator's change in Kiwi.
  bool YieldsToKiwi(const std::string& name, const Rules& rules);
  bool IsHandled(const std::string& name, const Rules& rules) const;
  Status CopyUser(const std::string& name, const Rules& rules);
  Status SetUser(const std::string& name, const Rules& rules);

  Queryable* const source_;
  ShardedPipeline* const kiwi_;
  ImportJournal* const journal_;
  StateFile* const copied_;
  const Options options_;
  ImportReport* const report_;
  bool enabled_ = false;
  std::string login_;  // The import's own user in Kiwi.
  Users before_;       // Kiwi's users at the start.
  Users wanted_;       // The source's users.
  Users handled_;      // The versions that were copied or reported.
};

}  // namespace kiwi::ctl
