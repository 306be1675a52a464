// Refuses or redirects commands by their keys, as Redis Cluster does, if cluster-enabled is set.
//
// With shards, the slot states tell whether a slot is here (keyspace/slot_states.h). The leader runs
// the commands of all slots that are here. Other nodes run no commands with keys, except reads of
// READONLY connections. While no leader is known, those reads run only if they need not be linearizable.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "keyspace/slot_states.h"
#include "raft/node/node.h"

namespace kiwi::request {

class QueuedCommands;
class SessionState;

// A command may go on if it has no error and does not wait.
struct Placement {
  std::string error;
  bool waits = false;  // A slot that it needs is being handed over.
};

// Any thread may call the const methods.
class Redirect {
 public:
  // Returns "host:port" of a node of the other shard that owns the slot, or an empty string.
  using OwnerLookup = std::function<std::string(uint16_t slot, bool tls)>;

  // Both arguments must outlive this object.
  Redirect(const raft::Node* node, const keyspace::SlotStates* slots)
      : node_(node), slots_(*slots) {}

  // Call this before the first command, if the node can be part of a shard.
  void SetOwnerLookup(OwnerLookup lookup) { find_owner_ = std::move(lookup); }
  bool knows_shards() const { return find_owner_ != nullptr; }
  // While this is on, a cluster that is no shard serves no slots instead of all. Any thread may call it.
  void AwaitShard(bool on) { awaits_shard_.store(on, std::memory_order_relaxed); }

  // Tells whether the command may run or be queued on this node.
  Placement Check(const SessionState& session, const commands::Command& command,
                  commands::Args args) const;
  // Tells whether a command that has passed Check may still run in this shard. `queue` is null
  // unless the command is EXEC.
  Placement Recheck(const SessionState& session, const commands::Command& command,
                    commands::Args args, const QueuedCommands* queue) const;

 private:
  // Describes the slots that a command or a transaction needs.
  struct Needs {
    int slot = commands::kNoSlot;
    bool any_slot = false;

    // Both methods return false if the keys lie in several slots.
    bool Add(const commands::Command& command, commands::Args args);
    bool Add(const QueuedCommands& queue);
  };

  Placement CheckShard(const SessionState& session, const Needs& needs) const;
  std::string CheckNode(const SessionState& session, int slot, bool write) const;

  const raft::Node* const node_;
  const keyspace::SlotStates& slots_;
  OwnerLookup find_owner_;
  std::atomic<bool> awaits_shard_{false};
};

}  // namespace kiwi::request
