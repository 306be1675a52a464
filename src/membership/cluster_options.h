// The configuration that connects a node with its cluster.
#pragma once

#include <cstddef>
#include <vector>

#include "membership/node_set.h"
#include "raft/core/types.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

struct ClusterOptions {
  raft::Member self;  // The node announces this record to the others.
  raft::TransportOptions transport;
  raft::SnapshotTransferOptions transfer;
  // The node tries these addresses (raft.initial-members) in turn with the recorded ones.
  std::vector<raft::PeerAddress> addresses;
  // The newest membership that is known outside the log.
  raft::Membership remembered;
  NodeSetOptions node_set;
  size_t voters_max = 0;  // Automatic promotion stops at this many voters; 0 means no limit.
};

}  // namespace kiwi::membership
