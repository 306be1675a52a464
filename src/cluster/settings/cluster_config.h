// Writes the replicated part of this node's configuration to the log: the settings
// (keyspace/settings.h) and the ACL users.
//
// A new cluster takes the configuration of its first leader. From then on:
//
// - A setting takes effect once all voters have started with the same new value. A value is new if
//   it differs from the one on which the voters last agreed, which the keyspace records. So a
//   restart with an unchanged file does not undo a CONFIG SET. The rule also holds for a single
//   node. In a sharded cluster, the voters of the first shard decide (docs/decisions/077).
// - A derived default never replaces the value of a CONFIG SET. The default of apply-growth-limit
//   is that of the voter with the smallest container.
// - While one configured setting needs a higher feature level, all new values wait for that level.
// - The definition of each ACL user follows the rule for settings (commands/acl/file_record.h). So
//   does the password in requirepass-file, which has a record of its own because it works at every
//   feature level.
// - A node without peers applies its users at every start, as Redis does. In a sharded cluster,
//   even a shard's only node counts as having peers.
// - The default user stays as it is when the files stop defining it.
//
// If a cluster starts empty with several nodes, the first leader puts the settings and users into
// its first entry, so that no request runs under the defaults. Any other new cluster has settings
// from the start, but may lack users.
//
// Before comparing its configuration with the cluster's, a node passes a read barrier, so that it
// has applied all acknowledged changes. If the cluster has no users yet, the leader proposes its
// own configured users, and every node passes the barrier again.
#pragma once

#include <atomic>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "cluster/settings/settings_exchange.h"
#include "commands/acl/file.h"
#include "commands/acl/file_record.h"
#include "commands/core/command.h"
#include "config/config.h"
#include "keyspace/settings.h"
#include "raft/core/types.h"
#include "raft/node/read_queue.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::membership {

// One thread at a time may call the methods, but any thread may call the Describe methods.
class ClusterConfig final : private raft::ReadWaiter {
 public:
  // The pointers must outlive the object. `exchange` is null if the node has no raft.port.
  ClusterConfig(engine::Engine* engine, SettingsExchange* exchange, config::Config* config,
                acl::AclUsers* users, acl::ConfiguredUsers* configured_users);

  // Connects the CONFIG command to the replicated settings and ACL users, so that it shows the
  // cluster's values and changes them through the log.
  void Bind();
  // Gives the engine the commands with which a new cluster's log begins, and chooses the ACL users
  // against which clients authenticate until the node has caught up. Call this before the node
  // starts.
  Status Prepare();
  // Lets clients authenticate against the ACL users that ApplyIfAlone will leave. Call this before
  // serving clients during the replay.
  void PresumeConfiguredUsers();
  // Applies the configuration if this node has no peers. Call this after the node has started, but
  // before it serves clients. May block.
  void ApplyIfAlone();
  // Runs the next step of comparing this node's configuration with the cluster's. Call this a few
  // times a second. Never blocks.
  void Maintain();

  // Returns a sentence, without a period, that names each setting whose value in this node's
  // configuration is not in force, and the voters that a new value still waits for. Returns an
  // empty string if there is none, or if the node has not yet caught up. A setting that the
  // configuration has never mentioned does not count. The text is as old as the last Maintain.
  std::string DescribePendingSettings() const KIWI_EXCLUDES(mu_);
  // Returns a sentence, without a period, that names the ACL users whose definition or password in
  // this node's configuration is not in force, and the voters that a change still waits for.
  // Returns an empty string if there is none. Never quotes a password.
  std::string DescribePendingUsers() const KIWI_EXCLUDES(mu_);

 private:
  enum class Step : uint8_t { kAsk, kWait, kCompare, kDone };
  struct SettingsView;
  struct SettingsChange;

  // Any thread may call ReadReady and ReadRefused.
  void ReadReady(raft::ReadProof /*proof*/) override {
    users_.NoteCaughtUp();
    step_ = Step::kCompare;
  }
  void ReadRefused() override { step_ = Step::kAsk; }

  std::vector<std::string> FirstUsersCommand() const;
  // Chooses the ACL users against which clients authenticate until the node has caught up: the
  // newest ones in the log or, if there are none, the configured ones. A node under repair keeps
  // its previous users.
  Status PresumeNewestUsers();
  // Returns the writes that give a node without peers its configured users.
  std::vector<std::vector<std::string>> PlanOwnUsers(const keyspace::Metadata& metadata) const;
  void ApplyUsers();
  void CompareUsers();
  // Logs how the configured ACL users differ from the cluster's. The caller must hold a stripe
  // lock.
  void ReportUsers();
  void ProposeFirstUsers();
  // Returns `users`, except for a default user that requirepass-file defines.
  acl::AclUserTable UsersOfFiles(acl::AclUserTable users) const;
  // Brings user_changes_ up to date.
  void FindUserChanges();
  // Returns the write that applies the changed users on which all voters agree, or that begins the
  // record of the files. Returns no words if there is nothing to do.
  std::vector<std::string> PlanUsers(const SettingsView& view) const;

  // Returns the settings with which this node would start now.
  keyspace::KeyspaceOptions ReadConfiguredSettings() const;
  // Returns nullopt if that would block, and `may_block` forbids it.
  std::optional<SettingsView> ViewSettings(MayBlock may_block) const;
  // Returns nullopt if the voters agree on no new value.
  std::optional<SettingsChange> PlanChange(const SettingsView& view) const;
  void ApplySettings();
  void MaintainSettings() KIWI_EXCLUDES(mu_);
  void ProposeChange(SettingsChange change);
  // Handles the result of SettingsChange::write, and returns true if it has succeeded.
  bool NoteWriteResult(const Status& status);
  std::string Describe(const SettingsView& view) const;

  engine::Engine& engine_;
  SettingsExchange* const exchange_;
  config::Config& config_;
  acl::AclUsers& users_;
  acl::ConfiguredUsers& configured_users_;
  // From Prepare, in the form of commands::EncodeUsers. Empty on a shard.
  std::string users_after_log_;
  const keyspace::KeyspaceOptions started_with_;
  std::atomic<Step> step_{Step::kAsk};
  bool users_compared_ = false;  // Also implies that the node has caught up once.
  // Set once the keyspace has refused a new value. The node tries again after its next start.
  std::atomic<bool> refused_{false};
  // The serial number of the record of the files when this node caught up. Absent until then.
  std::optional<uint64_t> serial_at_start_;
  keyspace::Metadata::Text file_record_;  // The text from which user_changes_ was found.
  uint64_t times_outdated_ = 0;           // ConfiguredUsers::times_outdated at that time.
  acl::FileChanges user_changes_;
  mutable Mutex mu_;
  std::string voters_awaited_by_users_ KIWI_GUARDED_BY(mu_);
  std::string pending_settings_ KIWI_GUARDED_BY(mu_);
};

// Translates a valid CONFIG SET that names only replicated settings into an internal write command,
// so that it can be part of a transaction. Returns an empty vector for any other command. The
// setting `databases` is also excluded, because the transaction's other commands depend on it.
std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args);

}  // namespace kiwi::membership
