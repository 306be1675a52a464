// Copies the ACL users of a running source to Kiwi. The replication stream does not include them.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "ctl/import/pipeline.h"
#include "ctl/import/report.h"

namespace kiwi::ctl {

// The copier never removes password protection. If Kiwi's `default` user or the user that the
// import logs in as has a password, that user is left unchanged. No other user is changed to
// `nopass`. Users that only Kiwi has are kept. Not thread-safe.
class UserCopier {
 public:
  struct Options {
    std::string default_password;    // The password of the source's default user, if known.
    bool channels_are_open = false;  // Before Redis 6.2, every user may use all channels.
    bool may_widen = false;          // Users may gain rights.
  };

  UserCopier(Queryable* source, ShardedPipeline* kiwi, Options options, ImportReport* report)
      : source_(source), kiwi_(kiwi), options_(std::move(options)), report_(report) {}

  // Reads the ACL users of the source and of Kiwi, without modifying them. Call this first. If
  // either server refuses to list its users, this is reported, and the other methods then do
  // nothing.
  Status Check();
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

  Result<Users> ListKiwi();
  // Returns true if the import can continue, and log in again, after this change.
  bool KeepsAccess(const std::string& name, const Rules& rules) const;
  // Says why Kiwi's own version of the user must stay, if it must.
  enum class Keep : uint8_t { kNo, kLogin, kRestrictedDefault, kPassword };
  Keep WhyKeepOwn(const std::string& name, const Rules& own, const Rules& theirs) const;
  // Returns true, and says so, if it must stay.
  bool KeepsOwn(const std::string& name, const Rules& own, const Rules& theirs);
  // Returns the rules with the source's default for channels in place of Kiwi's.
  Rules WithChannels(Rules rules) const;
  // Returns true, and reports the user, if `theirs` would allow more than own_, and the options
  // forbid that.
  bool RefusesToWiden(const std::string& name, const Rules& theirs);
  Status CopyUser(const std::string& name, const Rules& rules);

  Queryable* const source_;
  ShardedPipeline* const kiwi_;
  const Options options_;
  ImportReport* const report_;
  bool enabled_ = false;
  std::string login_;  // The import's own user in Kiwi.
  Users wanted_;       // The source's users.
  Users handled_;      // The versions of the source's users that were copied or reported.
  Users own_;          // The last versions of Kiwi's users that this import has not written.
  Users written_;      // The users that this import has written, as Kiwi lists them.
};

}  // namespace kiwi::ctl
