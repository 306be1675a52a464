// Writes the replicated part of this node's configuration to the log: the settings
// (keyspace/settings.h) and the ACL users.
//
// A node without peers applies its configuration at every start. A new cluster takes the
// configuration of its first leader. From then on, only commands change the cluster's settings and
// users, and a node with a different configuration merely logs a warning. If members applied their
// configuration files instead, starting one with an old file would revive revoked users. In a
// sharded cluster, even a shard's only node counts as having peers.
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
  // The pointers must outlive the object. `settings` holds the values from this node's
  // configuration.
  ClusterConfig(request::Engine* engine, acl::AclUsers* users,
                acl::ConfiguredUsers* configured_users, const keyspace::KeyspaceOptions& settings)
      : engine_(*engine),
        users_(*users),
        configured_users_(*configured_users),
        settings_(settings) {}

  // Connects the CONFIG command to the replicated settings and ACL users, so that it shows the
  // cluster's values and changes them through the log.
  void Bind(config::Config* config);
  // Gives the engine the commands with which a new cluster's log begins, and chooses the ACL users
  // against which clients authenticate until the node has caught up. Call this before the node
  // starts.
  Status Prepare();
  // Applies the configuration if this node has no peers. Call this after the node has started, but
  // before it serves clients. May block.
  void ApplyIfAlone();
  // Runs the next step of comparing this node's configuration with the cluster's. Call this a few
  // times a second. Never blocks.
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
  // Chooses the ACL users against which clients authenticate until the node has caught up: the
  // newest ones in the log or, if there are none, the configured ones. A node under repair keeps
  // its previous users.
  Status PresumeNewestUsers();
  void ApplySettings();
  void ApplyUsers();
  void Compare();
  void ReportSettings();
  // Logs how the configured ACL users differ from the cluster's. The caller must hold a stripe
  // lock.
  void ReportUsers();
  void ProposeFirstUsers();

  request::Engine& engine_;
  acl::AclUsers& users_;
  acl::ConfiguredUsers& configured_users_;
  const keyspace::KeyspaceOptions settings_;
  std::atomic<Step> step_{Step::kAsk};
};

// Translates a valid CONFIG SET that names only replicated settings into an internal write command,
// so that it can be part of a transaction. Returns an empty vector for any other command. The
// setting `databases` is also excluded, because the transaction's other commands depend on it.
std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args);

}  // namespace kiwi::membership
