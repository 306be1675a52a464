// Brings the settings that are equal on all nodes (keyspace/settings.h) from this node's configuration
// into the log. A node without peers applies its file at every start. A new cluster takes the file of
// its first leader; from then on only CONFIG SET changes its settings, and a node whose file differs
// says so once. The only node of a shard is not without peers.
#pragma once

#include <atomic>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "commands/core/command.h"
#include "keyspace/settings.h"
#include "raft/node/read_queue.h"
#include "request/engine.h"

namespace kiwi::server {

class ClusterSettings final : private raft::ReadWaiter {
 public:
  // The engine outlives it. configured: as the file and the command line say.
  ClusterSettings(request::Engine* engine, const keyspace::KeyspaceOptions& configured)
      : engine_(*engine), configured_(configured) {}

  // Once the node has started, before clients are served. May wait.
  void ApplyFileIfAlone();
  // A few times a second, one thread. Never waits.
  void Maintain();

 private:
  // Waits until this node has all that was acknowledged, the cluster's settings included.
  enum class Step : uint8_t { kAsk, kWait, kCompare, kDone };

  // Any thread.
  void ReadReady(raft::ReadProof /*proof*/) override { step_ = Step::kCompare; }
  void ReadRefused() override { step_ = Step::kAsk; }
  void ProposeFirst();
  void TellDifferences();

  request::Engine& engine_;
  const keyspace::KeyspaceOptions configured_;
  std::atomic<Step> step_{Step::kAsk};
};

// True for a node that is the only member of its cluster.
bool IsAlone(request::Engine& engine);

// Gives the settings that are `named` their wanted values through the log, and waits for it: all of them, or none with an
// error. Not on a net loop, nor while stripe locks are held.
Status ChangeSettings(request::Engine& engine, const keyspace::KeyspaceOptions& wanted,
                      FunctionRef<bool(const keyspace::Setting&)> named);

// Returns the internal write for a valid CONFIG SET that names only replicated settings, so that a
// transaction can contain it. Returns nothing for other calls, and for `databases`, on which the
// transaction's other commands depend.
std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args);

}  // namespace kiwi::server
