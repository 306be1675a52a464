#include "ctl/all_nodes.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <future>
#include <utility>

#include "base/address.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kLinkTimeoutMs = 3000;  // A server may delay a login by a second.

Result<std::vector<NodeLink>> ListAllNodes(const ClusterClientOptions& options, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const Value status, ClusterClient(options, clock).Status(/*any=*/true));
  std::vector<NodeLink> links;
  if (status["sharded"].text != "yes") {
    for (const Value& member : status["members"].items)
      links.push_back({{MemberLabel(status, member["id"]), ""}, ListedMember(member, status)});
    // A node that has not joined a cluster yet lists no members.
    if (links.empty())
      links.push_back({{status["node_id"].text, ""}, {options.nodes[0], KiwiIdentity(status)}});
    return links;
  }
  KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(options, clock));
  if (!topology.sharded())
    return Status(StatusCode::kUnavailable, "the node does not list the shards yet; try again");
  for (const Shard& shard : topology.shards) {
    for (const ShardNode& node : shard.nodes) {
      const Result<Address> raft = ParseAddress(node.raft_address);
      links.push_back(
          {{NodeLabel(node.id, raft.ok() ? raft->host : ""), shard.Label()},
           {node.address,
            KiwiIdentity(std::to_string(node.id), std::to_string(shard.id), topology.cluster_id)}});
    }
  }
  return links;
}

void ConnectDirectly(const ClusterClientOptions& options, std::vector<NodeLink>* links) {
  std::vector<std::future<void>> attempts;
  attempts.reserve(links->size());
  for (NodeLink& link : *links) {
    attempts.push_back(std::async(std::launch::async, [&options, &link] {
      Result<MemberConnection> connection =
          ConnectToMember(link.member, options.connect, kLinkTimeoutMs);
      link.failure = connection.status();
      if (connection.ok()) link.client = std::move(connection->client);
    }));
  }
  for (std::future<void>& attempt : attempts) attempt.get();
}

// A balancer that chooses at random misses a given node in all attempts about once in 3000 runs.
void ConnectThrough(const Address& address, const client::ConnectOptions& connect,
                    std::vector<NodeLink>* links) {
  constexpr size_t kAttemptsPerNode = 8;
  const auto is_missing = [](const NodeLink& link) { return link.client == nullptr; };
  for (size_t left = kAttemptsPerNode * links->size();
       left > 0 && std::ranges::any_of(*links, is_missing); --left) {
    Result<std::unique_ptr<Client>> client = Client::Connect(address, connect, kLinkTimeoutMs);
    if (!client.ok()) return;
    const Result<Value> status = (*client)->Command({"RAFT.STATUS"});
    if (!status.ok()) return;
    for (NodeLink& link : *links) {
      if (!is_missing(link) || link.member.identity != KiwiIdentity(*status)) continue;
      link.client = std::move(*client);
      link.failure = {};
      break;
    }
  }
}

}  // namespace

std::string DescribeNodes(const std::vector<NodeName>& names) {
  std::vector<std::string> groups;
  for (auto next = names.begin(); next != names.end();) {
    const std::string& shard = next->shard;
    std::vector<std::string> nodes;
    for (; next != names.end() && next->shard == shard; ++next) nodes.push_back(next->node);
    groups.push_back(fmt::format("node{} {}{}{}", nodes.size() == 1 ? "" : "s",
                                 fmt::join(nodes, ", "), shard.empty() ? "" : " of ", shard));
  }
  return fmt::to_string(fmt::join(groups, " and "));
}

Result<std::vector<NodeLink>> ConnectToAllNodes(const ClusterClientOptions& options, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(std::vector<NodeLink> links, ListAllNodes(options, clock));
  ConnectDirectly(options, &links);
  for (const Address& address : options.nodes) ConnectThrough(address, options.connect, &links);
  for (NodeLink& link : links) {
    if (link.client != nullptr) link.client->SetTimeout(options.timeout_ms);
  }
  return links;
}

}  // namespace kiwi::ctl
