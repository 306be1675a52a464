// Connects to a server at an address learned from another server, and verifies its identity.
//
// Announced addresses are meant for clients. From this machine, one may lead to a load balancer, to
// another member, or to an unrelated server. Code that must reach one specific server therefore
// connects through ConnectToMember. All functions are thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "net/client/client.h"

namespace kiwi::ctl {

struct ServerIdentity {
  enum class Kind {
    kAny,          // An address from the operator, which is not verified.
    kKiwiNode,     // Cluster, shard and node id in RAFT.STATUS.
    kClusterNode,  // CLUSTER MYID.
    kSentinel,     // SENTINEL MYID.
    kProcess,      // ProcessIdIn(INFO), which changes at a restart.
    kStream,       // master_replid in INFO, which a master shares with its replicas.
  };
  Kind kind = Kind::kAny;
  std::string id = {};

  bool operator==(const ServerIdentity&) const = default;
  // Returns a name for messages, such as "node 2 of shard 1 of cluster 17".
  std::string ToString() const;
};

struct Member {
  Address address;  // The port is 0 if the member has announced none.
  ServerIdentity identity = {};
  bool connected = true;  // As seen by the server that lists this member.
};

// Returns the identity of the node that sent this reply to RAFT.STATUS.
ServerIdentity KiwiIdentity(const client::Value& raft_status);
ServerIdentity KiwiIdentity(const std::string& node_id, const std::string& shard,
                            const std::string& cluster_id);
// Converts `entry`, an element of "members" in a RAFT.STATUS reply, to a Member.
Member ListedMember(const client::Value& entry, const client::Value& raft_status);
// Returns the members in a reply to RAFT.STATUS, except the node that sent the reply.
std::vector<Member> OtherMembers(const client::Value& raft_status);

// Returns the NodeLabel of the node `id` according to a reply to RAFT.STATUS, such as "2 (kiwi-1)".
std::string MemberLabel(const client::Value& raft_status, const client::Value& id);

// Turns an error reply into kUnavailable if it is transient, and otherwise into kInvalidArgument.
Status RefusalBy(const Address& server, const client::Value& error);

struct MemberConnection {
  std::unique_ptr<client::Client> client;
  client::Value proof;  // The reply that proved the server's identity; empty for kAny.
};

// Connects to the member and verifies its identity. Returns kMismatch if another server answers,
// and the status from RefusalBy if the server refuses to identify itself. Otherwise it fails like
// Client::Connect.
Result<MemberConnection> ConnectToMember(const Member& member,
                                         const client::ConnectOptions& connect, int64_t timeout_ms);

}  // namespace kiwi::ctl
