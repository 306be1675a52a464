// Knows who leads each shard, and sends requests there. Leaders are kept only in memory.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "base/mutex.h"
#include "raft/node/node.h"
#include "shard/node/bus.h"
#include "shard/node/store.h"

namespace kiwi::shard {

// The class is thread-safe.
class Router {
 public:
  // The pointers must outlive the router.
  Router(const Store* store, const raft::Node* node, Bus* bus)
      : store_(*store), node_(*node), bus_(*bus) {}

  // Notes the leader of a term, unless that of a later one is known.
  void NoteLeader(ShardId shard, uint64_t node, uint64_t term);
  // Returns the shard's last known leader, or else any of its nodes. Returns nullopt for an unknown shard.
  std::optional<NodeInfo> LeaderOf(ShardId shard) const;
  // Returns LeaderOf the shard that owns the slot.
  std::optional<NodeInfo> OwnerOf(uint16_t slot) const;

  // Registers a handler that runs only on the leader of the shard that the request is meant for.
  void HandleOnLeader(Method method, Bus::Handler handler);
  // Calls such a handler, like Bus::Call. The shard may be this node's own. The router follows the hints of
  // nodes that do not lead, and fails with kNotLeader if none does. After kNetwork it does not send the request
  // again, but begins the next call with another node.
  void CallLeader(ShardId shard, Method method, std::string request, int64_t timeout_ms,
                  Bus::Reply done);

 private:
  struct Leader {
    uint64_t node = 0;
    uint64_t term = 0;
  };

  const Store& store_;
  const raft::Node& node_;
  Bus& bus_;
  mutable Mutex mu_;
  std::map<ShardId, Leader> leaders_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shard
