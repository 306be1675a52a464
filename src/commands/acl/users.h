// The ACL users on this node. Each user is stored as a metadata item, such as "user:alice", and
// changes only through the log, so all nodes have the same users. AclUsers watches those items
// and keeps a compiled form of each user.
//
// A session caches its AclUser, and looks it up again when version() changes. That costs one
// comparison per command, and takes no lock as long as no user changes.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "commands/acl/permissions.h"
#include "commands/acl/rules.h"
#include "commands/core/command.h"
#include "keyspace/feature_level.h"
#include "keyspace/metadata.h"

namespace kiwi::acl {

inline constexpr std::string_view kUserItems = "user:";
// This metadata item holds the total number of user deletions, in decimal. It does not exist until
// the first deletion.
inline constexpr std::string_view kDeletedUsersItem = "users-deleted";
// This item lists the user names from the last applied configuration, each preceded by a space.
inline constexpr std::string_view kNamesInFile = "users-in-file";
// This item holds the hash of the password file on which the voters last agreed. It is empty if
// they had no such file.
inline constexpr std::string_view kPasswordFileItem = "users-password-file";

// Immutable: a changed user is a new object.
struct AclUser {
  AclUser(std::string_view user_name, uint64_t user_life, AclUserRules user_rules,
          uint64_t item_digest = 0)
      : name(user_name),
        life(user_life),
        digest(item_digest),
        rules(std::move(user_rules)),
        permissions(rules) {}

  const std::string name;
  // An id that survives changes to the user. A user that is deleted and recreated gets a new id.
  // Local to this process.
  const uint64_t life;
  const uint64_t digest;  // The UserDigest of the user's metadata item.
  const AclUserRules rules;
  const AclPermissions permissions;

  bool open() const { return rules.on && rules.nopass; }
  // Returns true if the user is enabled and accepts the password with this hash (HashPassword).
  bool Accepts(std::string_view password_hash) const;
  // Returns the rules as text, such as "on nopass ~* &* +@all". In the saved form, spaces occur
  // only between rules.
  std::string Describe(AclForm form = AclForm::kShown) const;
};
using AclUserRef = std::shared_ptr<const AclUser>;

// Builds a user from the metadata alone, or returns null if there is no such user. Scripts use
// this, because they run on every node and must depend only on replicated state.
AclUserRef UserInMetadata(const keyspace::Metadata& metadata, std::string_view name);
// Returns a hash of the user's item, or 0 if there is no item. The hash is the same on all
// nodes.
uint64_t UserDigest(const keyspace::Metadata& metadata, std::string_view name);

// The compiled users of this node, kept in step with their items. Thread-safe.
class AclUsers final : public keyspace::MetadataListener {
 public:
  AclUsers();

  // Loads the users and follows their changes from now on. Call this once, before clients are
  // served and while no entry is being applied.
  void Follow(keyspace::Metadata* metadata);
  // Sets a callback that runs on the applier's thread when an existing user changes. The callback
  // must be quick. `now` is null if the user was deleted. Call SetOnChanged before Follow.
  using OnChanged = std::function<void(const AclUser& before, const AclUser* now)>;
  void SetOnChanged(OnChanged on_changed) { on_changed_ = std::move(on_changed); }

  // Returns a number that increases whenever any user changes. Never 0.
  uint64_t version() const { return version_.load(std::memory_order_acquire); }
  // Forces sessions to look up their user again. Every change of a user calls it, so that no
  // session keeps outdated rules.
  void Touch() { version_.fetch_add(1); }

  // Returns null if there is no such user.
  AclUserRef Find(std::string_view name) const KIWI_EXCLUDES(mu_);
  AclUserRef Default() const { return Find(kDefaultUser); }
  std::vector<AclUserRef> All() const KIWI_EXCLUDES(mu_);  // Sorted by name.
  // Returns null if the user is missing or disabled, or the password is wrong.
  AclUserRef Authenticate(std::string_view name, std::string_view password) const;
  // Returns false if `user` has been deleted, even if a new user now has the same name.
  bool Exists(const AclUser& user) const;

  // Returns true if the replicated default user is enabled and needs no password.
  bool StoredDefaultUserIsOpen() const KIWI_EXCLUDES(mu_);
  // Authenticates the default user against `rules` for as long as its replicated metadata item has
  // no password, or until ReleaseDefault is called. This ensures that a password in the node's
  // configuration is always enforced.
  void HoldDefault(const AclUserRules& rules) KIWI_EXCLUDES(mu_);
  void ReleaseDefault() KIWI_EXCLUDES(mu_);

  // Makes Find and Authenticate use the users in `newest` until NoteCaughtUp is called. This is
  // needed because a node that has just started may have applied only part of its log, so the
  // applied users may be outdated. Call this before the node starts.
  void Presume(const keyspace::Metadata& newest) KIWI_EXCLUDES(mu_);
  // Notes that the node has applied every write that was acknowledged before it started.
  void NoteCaughtUp() KIWI_EXCLUDES(mu_);
  bool caught_up() const { return caught_up_.load(std::memory_order_acquire); }

  // Applies the option acl-pubsub-default.
  void SetAllChannels(bool all) { all_channels_ = all; }
  AclRuleContext rule_context() const { return {.all_channels = all_channels_}; }
  AclLog& log() { return log_; }

  // While this object exists, the client's connection is not closed when its user is deleted. This
  // lets a client that deletes its own user still receive the reply.
  class Exemption {
   public:
    Exemption(AclUsers* users, uint64_t client_id);
    ~Exemption();

   private:
    AclUsers& users_;
    const uint64_t id_;
  };
  bool IsExempt(uint64_t client_id) const KIWI_EXCLUDES(mu_);

  // --- keyspace::MetadataListener; the default user's metadata item is never removed ---
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;

 private:
  using Map = std::map<std::string, AclUserRef, std::less<>>;

  // Returns all users in the metadata. Existing users keep their `life`.
  Map Load(const keyspace::Metadata& metadata) KIWI_REQUIRES(mu_);
  AclUserRef Make(std::string_view name, const std::string* text) KIWI_REQUIRES(mu_);
  void NotifyChange(const AclUserRef& before, const AclUserRef& now) const;

  std::atomic<uint64_t> version_{1};
  std::atomic<bool> all_channels_{false};
  std::atomic<bool> caught_up_{true};
  const keyspace::Metadata* metadata_ = nullptr;
  OnChanged on_changed_;
  AclLog log_;
  mutable Mutex mu_;
  Map users_ KIWI_GUARDED_BY(mu_);
  Map presumed_ KIWI_GUARDED_BY(mu_);  // Set by Presume, emptied by NoteCaughtUp.
  std::optional<AclUserRules> held_default_ KIWI_GUARDED_BY(mu_);
  std::string deletions_ KIWI_GUARDED_BY(mu_);  // The text of kDeletedUsersItem.
  uint64_t next_life_ KIWI_GUARDED_BY(mu_) = 1;
  std::multiset<uint64_t> exempt_ KIWI_GUARDED_BY(mu_);
};

// --- changes through the log ---
//
// The internal writes that change users. Passwords are hashed before they reach the log.

// Changes or creates a user. Arguments: <user> <allchannels|resetchannels> [rule ...]. The second
// argument is the acl-pubsub-default setting of the client's node.
inline constexpr std::string_view kSetUserCommand = "_user-set";
// Deletes users, and replies with the number deleted. Arguments: <user> ...
inline constexpr std::string_view kDeleteUsersCommand = "_user-delete";
// Replaces all users with those from an ACL file. The default user is kept if it is not listed.
// Arguments: [<user> <item>] ...
inline constexpr std::string_view kReplaceUsersCommand = "_users";
// Sets the users defined in a node's configuration, and deletes users that were in the previous
// configuration but are not in this one. Other users are kept. Arguments: [<user> <item>] ...
inline constexpr std::string_view kFileUsersCommand = "_users-file";
// Gives a new cluster the users configured on its first leader. Works like kFileUsersCommand, but
// only if no user has been set yet. Arguments: [<user> <item>] ...
inline constexpr std::string_view kFirstUsersCommand = "_users-first";
// Records that the cluster has users that are no older than the ACL file with this digest.
// Argument: <digest>
inline constexpr std::string_view kKnownFileCommand = "_users-known";
// Works like kReplaceUsersCommand if the cluster knows other ACL files, but not this one. A known
// file must not undo the changes made since. Arguments: <digest> [<user> <item>] ...
inline constexpr std::string_view kEditedUsersCommand = "_users-edited";
// Changes kPasswordFileItem from <previous> to <hash>, and makes a hash that is not empty the
// only password of the default user. Without <previous>, it only creates a missing metadata item.
// Arguments: <hash> [<previous>]
inline constexpr std::string_view kPasswordFileCommand = "_users-password";

// The common name prefix of all internal commands that change ACL users.
inline constexpr std::string_view kUsersCommandPrefix = "_user";

// Applies an internal user command, such as kSetUserCommand, to `metadata`. Any other command is
// ignored without a reply. If `level` is below keyspace::kLevelOfVersion13, it acts like version
// 0.12, which refuses a priority in a rule and drops one in an item. Below
// keyspace::kLevelOfVersion14, the same holds for limits.
void ApplyUsersCommand(keyspace::Metadata& metadata, commands::Args args, resp::ReplyWriter& reply,
                       uint64_t level = keyspace::kNewestFeatureLevel);

// Deletes a user other than the default one. Returns false if there is no such user.
bool DeleteUser(keyspace::Metadata& metadata, std::string_view name);

using AclUserTable = std::map<std::string, AclUserRules, std::less<>>;

std::vector<std::string> MakeSetUserCommand(std::string_view user, const AclRuleContext& context,
                                            const std::vector<std::string>& rules);
std::vector<std::string> MakeUsersCommand(std::string_view name, const AclUserTable& users);
// Returns a kSetUserCommand that gives the default user all rights and `password`. It also removes
// kPasswordFileItem, or that of an old backup would make the nodes' files replace `password`.
std::vector<std::string> MakeRecoverDefaultCommand(const std::string& password);
// Returns kPasswordFileCommand, or no words if `hash` is recorded already.
std::vector<std::string> MakePasswordFileCommand(const keyspace::Metadata& metadata,
                                                 const std::string& hash);

// Returns true once the cluster has stored its initial users, that is, once the default user has a
// metadata item.
bool UsersAreSettled(const keyspace::Metadata& metadata);
// Returns true if the last applied configuration named this user.
bool CameFromFile(const keyspace::Metadata& metadata, std::string_view name);
// Returns true if kFileUsersCommand with these users would change nothing.
bool FileUsersInForce(const keyspace::Metadata& metadata, const AclUserTable& users);

}  // namespace kiwi::acl
