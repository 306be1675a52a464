// Refuses or redirects commands by their keys, as Redis Cluster does, if cluster-enabled is set.
//
// With shards, keyspace::SlotStates tells whether this shard owns a slot. The leader runs the
// commands of all slots that its shard owns. Followers run no commands with keys, except reads of
// READONLY connections. While no leader is known, those reads run only if they need not be
// linearizable.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "engine/transaction.h"
#include "keyspace/slot_states.h"
#include "raft/node/node.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

// The result of Redirect::Check. The command may run on this node if `error` is empty and `wait` is
// kNone.
struct Placement {
  enum class Wait : uint8_t {
    kNone,
    kLeader,  // Wait for a leader. Report `error` only if none appears in time.
    // Wait until all committed entries are applied, then check again before reporting `error`.
    kCatchUp,
    kHandover,  // A slot that the command needs is being handed over.
  };

  std::string error;
  Wait wait = Wait::kNone;
  bool on_replica = false;  // Admitted on a follower as a read, so it must not write.
};

// Any thread may call the const methods.
class Redirect {
 public:
  // Returns "host:port" of a node in the shard that owns `slot`, or an empty string if none is
  // known. Used for slots that belong to other shards.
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
  // Returns true if this node runs the session's reads (or its writes, if `write` is true) instead
  // of redirecting them to the leader. Takes no lock.
  bool Serves(const SessionState& session, bool write) const {
    return Serves(node_->leader(), session, write);
  }
  // Repeats the slot check for a command that has passed Check, because its slot may have moved
  // since. `queue` holds the transaction's commands if the command is EXEC, and is null otherwise.
  Placement Recheck(const SessionState& session, const commands::Command& command,
                    commands::Args args, const engine::QueuedCommands* queue) const;

 private:
  // The slots that a command or a transaction needs.
  struct Needs {
    int slot = commands::kNoSlot;
    bool any_slot = false;

    // Both overloads record the hash slot of the given commands' keys. They return false if the
    // keys span more than one slot.
    bool Add(const commands::Command& command, commands::Args args);
    bool Add(const engine::QueuedCommands& queue);
  };

  Placement CheckShard(const SessionState& session, const Needs& needs) const;
  Placement CheckNode(const SessionState& session, int slot, bool write) const;
  bool Serves(raft::NodeId leader, const SessionState& session, bool write) const;

  const raft::Node* const node_;
  const keyspace::SlotStates& slots_;
  OwnerLookup find_owner_;
};

}  // namespace kiwi::request
