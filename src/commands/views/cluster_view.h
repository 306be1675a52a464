// Tells commands the state of the cluster. MembershipView changes its members.
#pragma once

#include <cstdint>

#include "commands/views/cluster_state.h"

namespace kiwi::commands {

// Counts the nodes that have synced a log entry to disk.
struct SyncedNodes {
  bool keeps_log = true;  // It is false if this node has its log only in memory.
  bool own = false;
  uint64_t others = 0;
};

// Implementations are thread-safe.
class ClusterView {
 public:
  virtual ~ClusterView() = default;

  // Returns true if the server speaks the Redis Cluster protocol (cluster-enabled).
  virtual bool enabled() const = 0;
  virtual ClusterState Describe() = 0;
  // Returns the cluster's Unix time in microseconds. Commands such as EXPIREAT use this clock.
  virtual int64_t UnixUs() = 0;
  // Returns the index of the last log entry that is visible to reads.
  virtual uint64_t AppliedIndex() = 0;
  // Returns how many other nodes have written the log up to `index`.
  virtual uint64_t ReplicasWith(uint64_t index) = 0;
  // Returns the nodes that are known to have synced the log up to `index`.
  virtual SyncedNodes SyncedWith(uint64_t index) = 0;
};

}  // namespace kiwi::commands
