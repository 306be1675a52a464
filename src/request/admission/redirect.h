// Refuses or redirects commands by their keys, as Redis Cluster does, if cluster-enabled is set.
//
// With shards, the slot states tell whether a slot is here (keyspace/slot_states.h). The leader
// runs the commands of all slots that are here. Other nodes run no commands with keys, except reads
// of READONLY connections. While no leader is known, those reads run only if they need not be
// linearizable.
#pragma once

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

// Where a command runs. It may go on here if there is no error and no wait.
struct Placement {
  enum class Wait : uint8_t {
    kNone,
    kLeader,    // The error holds only if no leader appears in time.
    kCatchUp,   // The error holds only if this node has applied all that is committed.
    kHandover,  // A slot that the command needs is being handed over.
  };

  std::string error;
  Wait wait = Wait::kNone;
  bool on_replica = false;  // The command was let through as a read, so it must not write.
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

  // Decides whether the command may run or be queued on this node.
  Placement Check(const SessionState& session, const commands::Command& command,
                  commands::Args args) const;
  // Returns true if this node runs commands on the keys of its shard. Takes no lock.
  bool Serves(const SessionState& session, bool write) const {
    return Serves(node_->leader(), session, write);
  }
  // Decides whether a command that has passed Check may still run in this shard. `queue` is null
  // unless the command is EXEC.
  Placement Recheck(const SessionState& session, const commands::Command& command,
                    commands::Args args, const QueuedCommands* queue) const;

 private:
  // The slots that a command or a transaction needs.
  struct Needs {
    int slot = commands::kNoSlot;
    bool any_slot = false;

    // Both methods return false if the keys lie in several slots.
    bool Add(const commands::Command& command, commands::Args args);
    bool Add(const QueuedCommands& queue);
  };

  Placement CheckShard(const SessionState& session, const Needs& needs) const;
  Placement CheckNode(const SessionState& session, int slot, bool write) const;
  bool Serves(raft::NodeId leader, const SessionState& session, bool write) const;

  const raft::Node* const node_;
  const keyspace::SlotStates& slots_;
  OwnerLookup find_owner_;
};

}  // namespace kiwi::request
