// The ACL users of this node. Users are records of the keyspace, such as "user:alice", and change
// through the log, so all nodes have the same ones. AclUsers follows the records and keeps each
// user compiled.
//
// A session caches its AclUser, and looks it up again when version() changes. That costs one
// comparison per command, and no lock while users do not change.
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
#include "keyspace/records.h"

namespace kiwi::acl {

inline constexpr std::string_view kUserRecords = "user:";
// The record with the number of users ever deleted, in decimal. Missing until the first deletion.
inline constexpr std::string_view kDeletedUsersRecord = "users-deleted";

// Immutable: a changed user is a new object.
struct AclUser {
  AclUser(std::string_view user_name, uint64_t user_life, AclUserRules user_rules,
          uint64_t record_digest = 0)
      : name(user_name),
        life(user_life),
        digest(record_digest),
        rules(std::move(user_rules)),
        permissions(rules) {}

  const std::string name;
  // An id that stays the same when the user changes, but not when it is deleted and created
  // again. Local to this process.
  const uint64_t life;
  const uint64_t digest;  // The UserDigest of the user's record.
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

// Builds a user from the records alone, or returns null if there is none. Scripts use this, because
// they run on every node and must depend only on replicated state.
AclUserRef UserInRecords(const keyspace::Records& records, std::string_view name);
// Returns a hash of the user's record, which is equal on all nodes, or 0 if there is no record.
uint64_t UserDigest(const keyspace::Records& records, std::string_view name);

// The compiled users of this node, kept in step with their records. Thread-safe.
class AclUsers final : public keyspace::RecordListener {
 public:
  AclUsers();

  // Loads the users and follows their changes from now on. Call this once, before clients are
  // served and while no entry is being applied.
  void Follow(keyspace::Records* records);
  // Sets a callback that runs on the applying thread when an existing user changes. It must be
  // quick. `now` is null if the user was deleted. Set it before Follow.
  using OnChanged = std::function<void(const AclUser& before, const AclUser* now)>;
  void SetOnChanged(OnChanged on_changed) { on_changed_ = std::move(on_changed); }

  // Returns a number that increases whenever any user changes. Never 0.
  uint64_t version() const { return version_.load(std::memory_order_acquire); }
  // Makes sessions look their user up again, for per-user settings that are stored elsewhere, such
  // as user-priorities.
  void Touch() { version_.fetch_add(1); }

  // Returns null if there is no such user.
  AclUserRef Find(std::string_view name) const KIWI_EXCLUDES(mu_);
  AclUserRef Default() const { return Find(kDefaultUser); }
  std::vector<AclUserRef> All() const KIWI_EXCLUDES(mu_);  // Sorted by name.
  // Returns null if the user is missing or disabled, or the password is wrong.
  AclUserRef Authenticate(std::string_view name, std::string_view password) const;
  // Returns false once the user was deleted, even if a new user has the same name.
  bool Exists(const AclUser& user) const;

  // Returns true if the replicated default user is enabled and needs no password.
  bool RecordsAreOpen() const KIWI_EXCLUDES(mu_);
  // Makes logins of the default user follow `rules` for as long as its replicated record has no
  // password, or until ReleaseDefault. This ensures that a node whose configuration sets a password
  // never admits clients without it.
  void HoldDefault(const AclUserRules& rules) KIWI_EXCLUDES(mu_);
  void ReleaseDefault() KIWI_EXCLUDES(mu_);

  // Makes Find and Authenticate use the users in `newest` until NoteCaughtUp is called. A node that
  // has just started may have applied only part of its log, so its own users may be outdated. Call
  // this before the node starts.
  void Presume(const keyspace::Records& newest) KIWI_EXCLUDES(mu_);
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

  // --- keyspace::RecordListener; the default user's record is never removed ---
  void OnRecordChanged(std::string_view name, const std::string* text) override;
  void OnRecordsReplaced() override;

 private:
  using Map = std::map<std::string, AclUserRef, std::less<>>;

  // Returns all users in the records. Existing users keep their `life`.
  Map Load(const keyspace::Records& records) KIWI_REQUIRES(mu_);
  AclUserRef Make(std::string_view name, const std::string* text) KIWI_REQUIRES(mu_);
  void NotifyChange(const AclUserRef& before, const AclUserRef& now) const;

  std::atomic<uint64_t> version_{1};
  std::atomic<bool> all_channels_{false};
  std::atomic<bool> caught_up_{true};
  const keyspace::Records* records_ = nullptr;
  OnChanged on_changed_;
  AclLog log_;
  mutable Mutex mu_;
  Map users_ KIWI_GUARDED_BY(mu_);
  Map presumed_ KIWI_GUARDED_BY(mu_);  // Set by Presume, emptied by NoteCaughtUp.
  std::optional<AclUserRules> held_default_ KIWI_GUARDED_BY(mu_);
  std::string deletions_ KIWI_GUARDED_BY(mu_);  // The text of kDeletedUsersRecord.
  uint64_t next_life_ KIWI_GUARDED_BY(mu_) = 1;
  std::multiset<uint64_t> exempt_ KIWI_GUARDED_BY(mu_);
};

// --- changes through the log ---
//
// The internal writes that change users. Passwords are hashed before they reach the log.

// <user> <allchannels|resetchannels> [rule …]: changes or creates a user. The second argument is
// the acl-pubsub-default of the client's node.
inline constexpr std::string_view kSetUserCommand = "_user-set";
// <user> …: deletes users, and replies with the number deleted.
inline constexpr std::string_view kDeleteUsersCommand = "_user-delete";
// [<user> <record>] …: replaces all users by those of an ACL file. The default user stays if it is
// not named.
inline constexpr std::string_view kReplaceUsersCommand = "_users";
// [<user> <record>] …: sets the users that a node's configuration names, and deletes those that
// only the previous configuration named. Other users stay.
inline constexpr std::string_view kFileUsersCommand = "_users-file";
// [<user> <record>] …: works like kFileUsersCommand, but only if no user has been set yet. It gives
// a new cluster the users of its first leader.
inline constexpr std::string_view kFirstUsersCommand = "_users-first";

// The prefix that the names of all internal user commands share.
inline constexpr std::string_view kUsersCommandPrefix = "_user";

// Applies an internal user command, such as kSetUserCommand, to `records`. Any other command is
// ignored without a reply.
void ApplyUsersCommand(keyspace::Records& records, commands::Args args, resp::ReplyWriter& reply);

// Deletes a user other than the default one. Returns false if there is no such user.
bool DeleteUser(keyspace::Records& records, std::string_view name);

using AclUserTable = std::map<std::string, AclUserRules, std::less<>>;

std::vector<std::string> MakeSetUserCommand(std::string_view user, const AclRuleContext& context,
                                            const std::vector<std::string>& rules);
std::vector<std::string> MakeUsersCommand(std::string_view name, const AclUserTable& users);

// Returns true once the cluster has stored its initial users, that is, once the default user has a
// record.
bool UsersAreSettled(const keyspace::Records& records);
// Returns true if the last applied configuration named this user.
bool CameFromFile(const keyspace::Records& records, std::string_view name);
// Returns true if kFileUsersCommand with these users would change nothing.
bool FileUsersInForce(const keyspace::Records& records, const AclUserTable& users);

}  // namespace kiwi::acl
