// Brings the replicated part of this node's configuration into the log: the settings
// (keyspace/settings.h) and the ACL users.
//
// A node without peers applies its configuration at every start. A new cluster takes the
// configuration of its first leader. From then on only commands change the cluster's settings and
// users, and a node whose configuration differs logs a warning. Applying the files instead would
// revive a revoked user whenever a member starts with an old file. In a sharded cluster, even a
// shard's only node counts as having peers.
//
// If a cluster starts empty with several nodes, its first leader's first entry holds the settings
// and users, so no request runs under the defaults. Any other new cluster has settings from the
// start, but may lack users.
//
// To compare its configuration with the cluster's, a node first passes a read barrier, so that it
// has all acknowledged changes. If the cluster has no users yet, the leader proposes its own, and
// every node passes the barrier again.
#pragma once

#include <atomic>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/acl/file.h"
#include "commands/core/command.h"
#include "config/config.h"
#include "keyspace/settings.h"
#include "raft/node/read_queue.h"

namespace kiwi::request {
class Engine;
}

namespace kiwi::membership {

// One thread at a time may call the methods.
class ClusterConfig final : private raft::ReadWaiter {
 public:
  // The collaborators must outlive the object. `settings` are those of this node's configuration.
  ClusterConfig(request::Engine* engine, acl::AclUsers* users,
                acl::ConfiguredUsers* configured_users, const keyspace::KeyspaceOptions& settings)
      : engine_(*engine),
        users_(*users),
        configured_users_(*configured_users),
        settings_(settings) {}

  // Makes CONFIG show the cluster's settings and users, and change them through the log.
  void Bind(config::Config* config);
  // Gives the engine the first commands of a new cluster, and chooses the users that authenticate
  // clients until the node has caught up. Call it before the node starts.
  Status Prepare();
  // Applies the configuration if this node has no peers. Call it after the node starts, before it
  // serves. May block.
  void ApplyIfAlone();
  // Continues comparing this node's configuration with the cluster's. Call it a few times a second.
  // Never blocks.
  void Maintain();

 private:
  enum class Step : uint8_t { kAsk, kWait, kCompare, kDone };

  // Any thread may call ReadReady and ReadRefused.
  void ReadReady(raft::ReadProof /*proof*/) override {
    users_.NoteCaughtUp();
    step_ = Step::kCompare;
  }
  void ReadRefused() override { step_ = Step::kAsk; }

  std::vector<std::string> FirstUsersCommand() const;
  // Chooses the users that authenticate clients until the node has caught up: the newest ones in
  // the log, or else the configured ones. A node under repair keeps its previous users.
  Status PresumeNewestUsers();
  void ApplySettings();
  void ApplyUsers();
  void Compare();
  void ReportSettings();
  // Logs how the configured users differ from the cluster's. The caller holds a stripe.
  void ReportUsers();
  void ProposeFirstUsers();

  request::Engine& engine_;
  acl::AclUsers& users_;
  acl::ConfiguredUsers& configured_users_;
  const keyspace::KeyspaceOptions settings_;
  std::atomic<Step> step_{Step::kAsk};
};

// Returns the internal write for a valid CONFIG SET that names only replicated settings, so that a
// transaction can contain it. Returns an empty vector for any other command, and for the setting
// `databases`, because the transaction's other commands depend on it.
std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args);

}  // namespace kiwi::membership
