// The ACL users in a node's files: its aclfile, its `user` lines and its requirepass.
#pragma once

#include <atomic>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "acl/users.h"
#include "base/mutex.h"
#include "base/status.h"
#include "config/option.h"
#include "keyspace/records.h"

namespace kiwi::config {
class Config;
}

namespace kiwi::acl {

// Parses an aclfile, which has one "user <name> <rule> …" per line. A rule may be in double quotes.
// Returns all errors in one line, worded as in Redis, or an empty string.
std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users);
std::string FormatAclFile(const std::vector<AclUserRef>& users);

// Parses "<name> <rule> …" and adds the user to the table, replacing one of the same name. Returns
// kInvalidArgument for a wrong rule. The message names the rule, but never a password.
Status AddConfiguredUser(std::string_view definition, const AclRuleContext& context,
                         AclUserTable* users);
// Returns a definition that AddConfiguredUser parses back into this user. It is safe as an INI
// value.
std::string FormatConfiguredUser(const AclUser& user);

struct UserOptions {
  std::string password;
  std::vector<std::string> lines;
  std::string file;
  AclRuleContext context;
  size_t log_entries_max = 0;

  // Returns true if the options are meant to name all users, and do not just set a password.
  bool lists_users() const { return !file.empty() || !lines.empty(); }
};

config::Rows UserRows(UserOptions& o);
std::optional<config::Conflict> FindConflict(const UserOptions& options);

// Returns the users that the configuration names, or kConfig if a definition is wrong.
Result<AclUserTable> ReadConfiguredUsers(const config::Config& config);

// Relates the users in this node's configuration to those of its cluster, which take precedence
// (membership/cluster_config.h). It reports each user in which the two differ. If the configuration sets a password and
// the cluster has none, this node demands that password, as a restarted Redis would. It does so until the cluster gets
// a password or a client of this node removes it. Thread-safe.
class ConfiguredUsers {
 public:
  // `users` and `config` must outlive the object. `table` comes from ReadConfiguredUsers.
  ConfiguredUsers(AclUsers* users, const config::Config* config, AclUserTable table);

  // Returns the users that the configuration named at the start.
  const AclUserTable& table() const { return table_; }
  void SetOptions(const UserOptions& options);

  // Makes logins use the configured default user, if there is one, while the cluster's default user needs no password.
  void HoldDefault();
  // Returns true, and remembers it, if the configuration sets a password and the cluster has none.
  bool DetectLocalPassword();
  // Undoes HoldDefault if DetectLocalPassword returned true and the cluster now has a password. Call it periodically.
  void ReleaseIfReplicated();

  // Logs the users that differ. The caller must hold a stripe, unless no client is served yet.
  void ReportDifferences(const keyspace::Records& records) KIWI_EXCLUDES(mu_);
  // Returns the reported users that still differ. Later changes by ACL SETUSER do not add to them.
  std::vector<std::string> Unapplied() KIWI_EXCLUDES(mu_);
  // Clears Unapplied() after ACL LOAD or ACL SAVE. The default user stays in it if requirepass is still not in force.
  void NoteFilesInForce() KIWI_EXCLUDES(mu_);

  // For ACL LOAD and ACL SAVE. Error messages are meant for the client.
  Result<AclUserTable> ReadFile() const;
  Status SaveFile();
  // Returns the `user` lines for CONFIG REWRITE.
  std::vector<std::string> Lines() const;
  // Returns true if the default user has this password; "" means none.
  bool IsPasswordInForce(const std::string& password) const;
  // Returns the internal write that gives the default user the current requirepass.
  std::vector<std::string> MakePasswordCommand() const;

 private:
  // Says how the cluster differs from the configuration in this user, or returns an empty text.
  std::string_view Difference(const std::string& name) const KIWI_REQUIRES(mu_);
  bool IgnoresPassword() const KIWI_REQUIRES(mu_);

  AclUsers& users_;
  const config::Config& config_;
  const AclUserTable table_;
  std::atomic<bool> holds_{false};  // The result of DetectLocalPassword, until the release.
  Mutex mu_;
  std::string password_ KIWI_GUARDED_BY(mu_);
  std::vector<std::string> unapplied_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::acl
