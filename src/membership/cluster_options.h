// The options that connect a node with its cluster.
#pragma once

#include <atomic>
#include <cstddef>
#include <string>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

struct NodeSetOptions {
  std::string host_pattern;  // empty if the node belongs to no set
  std::string size_file;
  size_t size = 0;  // at start
};

// Returns kConfig unless the file holds a number from 3 to identity::kMembersMax.
Result<size_t> ReadNodeSetSize(const std::string& path);

// A cluster whose nodes share one configuration and differ only by the number in their host names,
// like the pods of a StatefulSet (docs/decisions/069). A file says how many nodes there should be.
// Thread-safe, except for Refresh.
class NodeSet {
 public:
  explicit NodeSet(const NodeSetOptions& options) : options_(options), size_(options.size) {}

  bool enabled() const { return !options_.host_pattern.empty(); }
  size_t size() const { return size_; }
  // Rereads the file, and keeps the old size if that fails. May block. Call on one thread.
  void Refresh();

  // Returns true if the host fits the pattern, but its number is not below the size.
  bool IsSurplus(const std::string& host) const;
  // Returns all hosts below the size.
  std::vector<std::string> Hosts() const;

 private:
  const NodeSetOptions options_;
  std::atomic<size_t> size_;
  std::string last_error_;  // used only by Refresh
};

struct ClusterOptions {
  raft::Member self;  // the record that this node announces
  raft::TransportOptions transport;
  raft::SnapshotTransferOptions transfer;
  // Configured addresses (raft.initial-members), tried in turn with the recorded ones.
  std::vector<raft::PeerAddress> addresses;
  // The newest membership that is known outside the log.
  raft::Membership remembered;
  NodeSetOptions node_set;
  size_t voters_max = 0;  // Automatic promotion stops at this many voters; 0 means no limit.
};

}  // namespace kiwi::membership
