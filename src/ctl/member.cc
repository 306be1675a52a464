#include "ctl/member.h"

#include <utility>

#include "base/address.h"
#include "ctl/queries.h"

namespace kiwi::ctl {
namespace {

using IdentityKind = ServerIdentity::Kind;

ServerIdentity KiwiIdentityOf(const client::Value& node_id, const client::Value& raft_status) {
  return KiwiIdentity(node_id.text, raft_status["shard"].text, raft_status["cluster_id"].text);
}

Command IdentityQuestion(IdentityKind kind) {
  if (kind == IdentityKind::kKiwiNode) return {"RAFT.STATUS"};
  if (kind == IdentityKind::kClusterNode) return {"CLUSTER", "MYID"};
  if (kind == IdentityKind::kSentinel) return {"SENTINEL", "MYID"};
  return {"INFO"};
}

ServerIdentity IdentityIn(const client::Value& reply, IdentityKind kind) {
  if (kind == IdentityKind::kKiwiNode) return KiwiIdentity(reply);
  if (kind == IdentityKind::kProcess) return {kind, ProcessIdIn(reply.text)};
  if (kind == IdentityKind::kStream) return {kind, InfoField(reply.text, "master_replid")};
  return {kind, reply.text};
}

}  // namespace

std::string ServerIdentity::ToString() const {
  switch (kind) {
    case Kind::kAny:
      return "any server";
    case Kind::kSentinel:
      return "Sentinel " + id;
    case Kind::kProcess:
      return "the process with the run id " + id;
    case Kind::kStream:
      return "a server with master_replid " + id;
    default:
      return "node " + id;
  }
}

ServerIdentity KiwiIdentity(const client::Value& raft_status) {
  return KiwiIdentityOf(raft_status["node_id"], raft_status);
}

// The identity includes the shard and the cluster, because node ids are unique only within a shard.
ServerIdentity KiwiIdentity(const std::string& node_id, const std::string& shard,
                            const std::string& cluster_id) {
  return {IdentityKind::kKiwiNode, node_id + " of shard " + shard + " of cluster " + cluster_id};
}

Member ListedMember(const client::Value& entry, const client::Value& raft_status) {
  const Result<Address> address = ParseAddress(entry["client_address"].text);
  return {.address = address.ok() ? *address : Address(),
          .identity = KiwiIdentityOf(entry["id"], raft_status),
          .connected = entry["connected"].text == "yes"};
}

std::vector<Member> OtherMembers(const client::Value& raft_status) {
  std::vector<Member> members;
  for (const client::Value& member : raft_status["members"].items) {
    if (member["id"].text == raft_status["node_id"].text) continue;
    members.push_back(ListedMember(member, raft_status));
  }
  return members;
}

std::string MemberLabel(const client::Value& raft_status, const client::Value& id) {
  std::string text = id.text == raft_status["node_id"].text ? raft_status["raft_address"].text : "";
  for (const client::Value& member : raft_status["members"].items) {
    if (member["id"].text == id.text) text = member["address"].text;
  }
  const Result<Address> address = ParseAddress(text);
  return address.ok() ? NodeLabel(static_cast<uint64_t>(id.number()), address->host) : id.text;
}

Status RefusalBy(const Address& server, const client::Value& error) {
  return {client::IsTransientError(error) ? StatusCode::kUnavailable : StatusCode::kInvalidArgument,
          server.ToString() + ": " + error.text};
}

Result<MemberConnection> ConnectToMember(const Member& member,
                                         const client::ConnectOptions& connect,
                                         int64_t timeout_ms) {
  const ServerIdentity& wanted = member.identity;
  if (member.address.port == 0) {
    return Status(StatusCode::kNetwork,
                  "the client address of " + wanted.ToString() + " is unknown");
  }
  MemberConnection connection;
  KIWI_ASSIGN_OR_RETURN(connection.client,
                        client::Client::Connect(member.address, connect, timeout_ms));
  if (wanted.kind == IdentityKind::kAny) return connection;

  KIWI_ASSIGN_OR_RETURN(connection.proof,
                        connection.client->Command(IdentityQuestion(wanted.kind)));

  if (connection.proof.error) return RefusalBy(member.address, connection.proof);
  if (const ServerIdentity found = IdentityIn(connection.proof, wanted.kind); found != wanted) {
    return Status(StatusCode::kMismatch, wanted.ToString() + " is not at its address " +
                                             member.address.ToString() + ", where " +
                                             found.ToString() + " answers");
  }
  return connection;
}

}  // namespace kiwi::ctl
