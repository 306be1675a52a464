// Internal helpers shared by the source files of the namespace `membership`.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "base/status.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// Use raft::Membership::NameOf instead, unless the host is unknown or the message has the address.
inline std::string Named(raft::NodeId id) { return "node " + std::to_string(id); }

inline Status Invalid(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

inline bool SameRaftAddress(const raft::Member& a, const raft::Member& b) {
  return a.raft_host == b.raft_host && a.raft_port == b.raft_port;
}

// Returns true if `id` was a member and has been removed. Checking last_id rules out an old
// membership from before the node was added, which does not contain `id` either.
inline bool WasRemoved(const raft::Membership& membership, raft::NodeId id) {
  return membership.Find(id) == nullptr && membership.last_id >= id;
}

}  // namespace kiwi::membership
