#include "shard/directory/candidate.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string>
#include <utility>

#include "config/members.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kQuestionTimeoutMs = 3000;
constexpr int64_t kJoinTimeoutMs = 8000;

Status Unfit(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

Result<std::string> SendInvitation(Waiter& waiter, const Address& address,
                                   const Invitation& invitation) {
  return waiter.Call(address, Method::kInvite, Encode(invitation),
                     invitation.join ? kJoinTimeoutMs : kQuestionTimeoutMs);
}

Status ExplainFailedCall(const Address& address, const Status& error) {
  if (error.code() == StatusCode::kBusy || error.code() == StatusCode::kInvalidArgument)
    return error;
  return Unfit(fmt::format(
      "cannot talk to the node at {} ({}): it must run with cluster-enabled, this raft.port, and "
      "the same raft.secret and tls-cluster as this node",
      address.ToString(), error.message()));
}

Status CheckAddresses(const ShardInfo& shard) {
  if (shard.nodes.empty()) return {StatusCode::kBusy, "the cluster has not formed yet"};
  for (const NodeInfo& node : shard.nodes) {
    if (node.address.port == 0 || node.client_host.empty())
      return {StatusCode::kBusy, fmt::format("node {} has not announced its address yet", node.id)};
    if (node.ClientPort(/*tls=*/false) == 0)
      return Unfit(fmt::format("node {} has no TCP port to which clients could be sent", node.id));
  }
  return {};
}

bool AnnouncesLoopback(const ShardInfo& shard) {
  return std::ranges::any_of(shard.nodes, [](const NodeInfo& node) {
    return config::IsLoopbackAddress(node.address.host);
  });
}

// Checks a cluster that is no shard yet against those that are.
Status CheckNewcomer(const ShardInfo& shard, const Directory& directory) {
  for (const ShardInfo& listed : directory.shards) {
    if (listed.cluster_id == shard.cluster_id) {
      return Unfit(fmt::format(
          "the cluster has the same cluster id as shard {}, so their nodes would have the same "
          "names: create it with another raft.cluster-name",
          listed.id));
    }
    if (AnnouncesLoopback(listed) != AnnouncesLoopback(shard)) {
      return Unfit(fmt::format(
          "{} announces a loopback address, which the other cannot use: set raft.announce-host",
          AnnouncesLoopback(shard) ? "the cluster" : fmt::format("shard {}", listed.id)));
    }
  }
  return {};
}

Status CheckMembersAnswer(Waiter& waiter, const ShardInfo& shard) {
  for (const NodeInfo& node : shard.nodes) {
    KIWI_ASSIGN_OR_RETURN(const Candidate member, Invite(waiter, node.address, {}));
    if (member.node != node.id || member.shard.cluster_id != shard.cluster_id) {
      return Unfit(fmt::format(
          "node {} announces {}, where another node answers: set its raft.announce-host", node.id,
          node.address.ToString()));
    }
    if (!member.accepts_invitations)
      return Unfit(fmt::format("raft.accept-invitations is no on node {} of the cluster", node.id));
  }
  return {};
}

}  // namespace

Result<Candidate> Invite(Waiter& waiter, const Address& address, const Invitation& invitation) {
  const Result<std::string> reply = SendInvitation(waiter, address, invitation);
  if (invitation.join && reply.status().code() == StatusCode::kNetwork)
    return Status(StatusCode::kBusy, "the cluster has not answered its invitation");
  if (!reply.ok()) return ExplainFailedCall(address, reply.status());
  std::optional<Candidate> candidate = Decode<Candidate>(*reply);
  if (!candidate) return Unfit("the reply of " + address.ToString() + " is malformed");
  return *std::move(candidate);
}

Result<Candidate> ExamineCandidate(Waiter& waiter, const Address& address,
                                   const Directory& directory) {
  KIWI_ASSIGN_OR_RETURN(Candidate candidate, Invite(waiter, address, {}));
  const ShardInfo& shard = candidate.shard;
  const ShardInfo* const first = directory.Find(kFirstShard);
  const NodeInfo* const asked = shard.FindNode(candidate.node);
  const NodeInfo* const own = first != nullptr ? first->FindNode(candidate.node) : nullptr;
  if (asked != nullptr && own != nullptr && asked->name == own->name &&
      asked->address == own->address) {
    return Unfit("the node at " + address.ToString() + " is a member of the first shard itself");
  }
  if (candidate.deployment != 0 && candidate.deployment != directory.deployment)
    return Unfit("the cluster is a shard of another sharded cluster");
  KIWI_RETURN_IF_ERROR(CheckAddresses(shard));
  if (shard.FindNode(candidate.leader) == nullptr)
    return Status(StatusCode::kBusy, "the cluster has no leader");
  if (candidate.deployment != 0) return candidate;
  KIWI_RETURN_IF_ERROR(CheckNewcomer(shard, directory));
  if (candidate.has_keys)
    return Unfit("the cluster has keys, and only an empty one can become a further shard");
  KIWI_RETURN_IF_ERROR(CheckMembersAnswer(waiter, shard));
  return candidate;
}

Status ExamineFounder(Waiter& waiter, const ShardInfo& own) {
  KIWI_RETURN_IF_ERROR(CheckAddresses(own));
  for (const NodeInfo& node : own.nodes) {
    const Status answer = SendInvitation(waiter, node.address, {}).status();
    if (!answer.ok() && answer.code() != StatusCode::kNetwork)
      return ExplainFailedCall(node.address, answer);
  }
  return {};
}

}  // namespace kiwi::shard
