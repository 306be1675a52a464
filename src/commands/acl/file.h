// The ACL users in a node's configuration: its aclfile, its `user` lines and its requirepass.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/status.h"
#include "commands/acl/users.h"
#include "config/option.h"
#include "keyspace/metadata.h"

namespace kiwi::config {
class Config;
}

namespace kiwi::acl {

// Parses an aclfile, which has one "user <name> <rule> ..." per line. A rule may be in double
// quotes. Returns all errors in one line, worded as in Redis, or an empty string.
std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users);
std::string FormatAclFile(const std::vector<AclUserRef>& users);

// Parses "<name> <rule> ..." and adds the user to the table, replacing one of the same name.
// Returns kInvalidArgument for an invalid rule. The message names the rule, but never a password.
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

  // Returns true if the options are meant to list all users, rather than just set a password.
  bool lists_users() const { return !file.empty() || !lines.empty(); }
};

config::Rows UserRows(UserOptions& o);
std::optional<config::Conflict> FindConflict(const UserOptions& options);

// Returns the users that the configuration defines, or kConfig if a definition is invalid.
Result<AclUserTable> ReadConfiguredUsers(const config::Config& config);

// Returns a line for each configured user whose access may surprise the operator, for
// --check-config.
std::vector<std::string> DescribeConfiguredUsers(const config::Config& config);

// Compares the ACL users in this node's configuration with the cluster's replicated users, and
// reports each difference. The replicated users take precedence
// (cluster/settings/cluster_config.h). Thread-safe.
//
// There is one exception: if the configuration sets a password and the cluster has none, this node
// still requires the password, as a restarted Redis would. It does so until the cluster gets a
// password, or a client of this node removes the password.
class ConfiguredUsers {
 public:
  // `users` and `config` must outlive the object. `table` comes from ReadConfiguredUsers.
  ConfiguredUsers(AclUsers* users, const config::Config* config, AclUserTable table);

  // Returns the users that the configuration defined at startup.
  const AclUserTable& table() const { return table_; }
  // Returns the hash of the password that requirepass-file held at startup. It is empty without
  // that file.
  const std::string& password_file_hash() const { return password_file_hash_; }
  // Returns true if the aclfile or a `user` line defined the default user at startup.
  bool lists_default() const { return lists_default_; }
  void SetOptions(const UserOptions& options);
  // Notes that table() no longer describes the files. Call it before ACL LOAD, ACL SAVE or CONFIG
  // REWRITE records their users.
  void NoteTableOutdated() { ++table_outdated_; }
  // Returns the number of calls of NoteTableOutdated.
  uint64_t times_outdated() const { return table_outdated_; }
  // Returns the users with which this node would start now. Reads the aclfile, if there is one.
  Result<AclUserTable> ReadNextTable() const;

  // If the configuration defines a default user, makes logins use that definition for as long as
  // the cluster's default user needs no password.
  void HoldDefault();
  // Returns true if the configuration sets a password and the cluster has none. Also remembers the
  // result for ReleaseIfReplicated.
  bool DetectLocalPassword();
  // Undoes HoldDefault if DetectLocalPassword returned true and the cluster now has a password.
  // Call it periodically.
  void ReleaseIfReplicated();

  // Logs a warning for each configured user that differs from the cluster's. Once clients are being
  // served, the caller must hold a stripe lock.
  void ReportDifferences(const keyspace::Metadata& metadata) KIWI_EXCLUDES(mu_);
  // Returns the names of the users that ReportDifferences has warned about and that still differ. A
  // later ACL SETUSER never adds a user to the list.
  std::vector<std::string> Unapplied() KIWI_EXCLUDES(mu_);
  // Clears the Unapplied() list after ACL LOAD or ACL SAVE. The default user stays on the list if
  // requirepass is still not in force.
  void NoteFilesInForce() KIWI_EXCLUDES(mu_);

  // Read and write the aclfile, for ACL LOAD and ACL SAVE. Error messages are meant for the client.
  // On a cache, SaveFile first passes kKnownFileCommand to `log_write`, and fails if that does.
  using LogWrite = FunctionRef<Status(const std::vector<std::string>&)>;
  Result<AclUserTable> ReadFile() const;
  Status SaveFile(LogWrite log_write);
  // Records the users in the file after ACL SAVE or CONFIG REWRITE, so that their removal takes
  // effect later. Fails inside a transaction and without a leader, unless they are recorded
  // already.
  // `has_record` is false if this node may be outside the first shard, which alone has the record.
  Status RecordSavedFile(commands::Context& ctx, bool has_record);
  // Records only requirepass, after a CONFIG REWRITE that has left the users to the aclfile. This
  // node must have the record.
  Status RecordSavedPassword(commands::Context& ctx);
  // Return kKnownFileCommand and kEditedUsersCommand for the aclfile as it is now. They return no
  // words if there is no valid file, or if this is not a cache, since only a cache heals by itself.
  std::vector<std::string> MakeKnownFileCommand() const;
  std::vector<std::string> MakeEditedUsersCommand() const;
  // Returns the `user` lines for CONFIG REWRITE.
  std::vector<std::string> Lines() const;
  // Returns true if `password` is the default user's password. An empty string stands for no
  // password.
  bool IsPasswordInForce(const std::string& password) const;
  // Returns the internal write that gives the default user the current requirepass.
  std::vector<std::string> MakePasswordCommand() const;

 private:
  // Describes how the cluster's user `name` differs from the configured one. Returns an empty
  // string if they are equal.
  std::string_view Difference(const std::string& name) const KIWI_REQUIRES(mu_);
  bool is_cache() const;
  bool IgnoresPassword() const KIWI_REQUIRES(mu_);

  AclUsers& users_;
  const config::Config& config_;
  const AclUserTable table_;
  const std::string password_file_hash_;
  bool lists_default_ = false;
  std::atomic<bool> holds_{false};  // Set by DetectLocalPassword, cleared by ReleaseIfReplicated.
  std::atomic<uint64_t> table_outdated_{0};
  Mutex mu_;
  std::string password_ KIWI_GUARDED_BY(mu_);
  std::vector<std::string> unapplied_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::acl
