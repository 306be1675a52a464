// Brings the replicated part of this node's configuration into the log: the settings (keyspace/settings.h) and the ACL
// users.
//
// A node without peers applies its configuration at every start. A new cluster takes that of its first leader. From
// then on the cluster's state counts, only commands change it, and a node whose configuration differs logs a warning.
// Applying the files instead would revive a revoked user whenever a member starts with an old file. The only node of a
// shard counts as having peers.
//
// To compare, a node first passes a read barrier, so that it has all acknowledged changes. If the cluster has no
// settings or users yet, the leader proposes its own, and every node passes the barrier again.
#pragma once

#include <atomic>
#include <string>
#include <vector>

#include "acl/file.h"
#include "base/status.h"
#include "commands/core/command.h"
#include "config/config.h"
#include "keyspace/settings.h"
#include "raft/node/read_queue.h"
#include "request/engine.h"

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
  // Until the node has caught up, authenticates clients against the newest users in its log, or else those of its
  // configuration. A node under repair uses the users that it had before. Call it before the node starts.
  Status PresumeNewestUsers();
  // Applies the configuration if this node has no peers. Call it after the node starts, before it serves. May block.
  void ApplyIfAlone();
  // Advances the comparison with the cluster's configuration. Call it a few times a second. Never blocks.
  void Maintain();

 private:
  enum class Step : uint8_t { kAsk, kWait, kCompare, kDone };

  // Any thread may call ReadReady and ReadRefused.
  void ReadReady(raft::ReadProof /*proof*/) override {
    users_.NoteCaughtUp();
    step_ = Step::kCompare;
  }
  void ReadRefused() override { step_ = Step::kAsk; }

  void ApplySettings();
  void ApplyUsers();
  void Compare();
  void ReportSettings();
  // The caller holds a stripe.
  void ReportUsers();
  // Proposes the first settings or users of a new cluster.
  void ProposeFirst(const char* what, const std::vector<std::string>& command);

  request::Engine& engine_;
  acl::AclUsers& users_;
  acl::ConfiguredUsers& configured_users_;
  const keyspace::KeyspaceOptions settings_;
  std::atomic<Step> step_{Step::kAsk};
  std::atomic<int> proposals_{0};  // Calls of ProposeFirst in flight.
  bool settings_compared_ = false;
  bool users_compared_ = false;
};

// Returns the internal write for a valid CONFIG SET that names only replicated settings, so that a transaction can
// contain it. Returns nothing for other calls, and for `databases`, on which the transaction's other commands depend.
std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args);

}  // namespace kiwi::membership
