// Starts a Raft node as the server does.
#pragma once

#include <cstdint>

#include "base/status.h"
#include "raft/node/node.h"

namespace kiwi::testing {

// Opens the node. If it is the sole voter, also waits until it has replayed its log.
inline Status StartNode(raft::Node& node) {
  KIWI_RETURN_IF_ERROR(node.Open());
  return node.ServeAlone(/*patience_ms=*/INT32_MAX).status();
}

}  // namespace kiwi::testing
