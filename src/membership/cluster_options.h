// The options that connect a node with its cluster.
#pragma once

#include <cstddef>
#include <vector>

#include "membership/node_set.h"
#include "raft/core/types.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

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
