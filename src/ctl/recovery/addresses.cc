#include "ctl/recovery/addresses.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <set>
#include <span>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/fields.h"
#include "base/numbers.h"
#include "cluster/shards/core/check_in.h"
#include "cluster/shards/core/generation.h"
#include "ctl/cluster_client.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"
#include "raft/identity/job.h"

namespace kiwi::ctl {
namespace {

using identity::NodeView;
using identity::Surveyed;

// The introduction is repeated, because it expires, and because a node forgets it at a restart.
constexpr int64_t kIntroductionPeriodNs = 5'000'000'000;
// How long to wait for a named node, which has usually just been started.
constexpr int64_t kNamedNodeWaitMs = 10'000;

// The running members of a cluster, by shard and node id.
using RunningMembers = std::map<std::pair<shards::ShardId, raft::NodeId>, NodeView>;

std::string NameInShard(shards::ShardId shard, raft::NodeId node) {
  return fmt::format("node {} of shard {}", node, shard);
}

shards::ShardView ShardPartOf(const NodeView& node) {
  return Decode<shards::ShardView>(node.shard).value_or(shards::ShardView());
}

// Returns all shards as `node` has stored them. Its own shard may occur twice: in the membership,
// and in the directory.
std::vector<shards::ShardInfo> ShardsStoredBy(const NodeView& node) {
  std::vector<shards::ShardInfo> stored = ShardPartOf(node).state.directory.shards;
  stored.push_back(shards::DescribeShard(node.membership));
  return stored;
}

// Surveys the `named` nodes, and fails unless all of them answer and belong to one cluster.
Result<std::vector<Surveyed>> SurveyNamed(identity::Nodes& nodes, std::span<const Address> named,
                                          int64_t timeout_ms) {
  std::vector<Surveyed> all;
  const auto survey = [&]() -> Status {
    all = identity::Survey(nodes, named);
    const auto silent = std::ranges::find_if(all, [](const Surveyed& node) { return !node.view; });
    if (silent == all.end()) return {};
    return {StatusCode::kBusy,
            fmt::format("{} does not answer ({}); kiwi-ctl needs the nodes' raft addresses "
                        "and raft secret, and with tls-cluster a node's certificate",
                        silent->address.ToString(), silent->error)};
  };
  KIWI_RETURN_IF_ERROR(RetryWhileBusy(std::min(timeout_ms, kNamedNodeWaitMs), survey));
  for (const Surveyed& node : all) {
    const std::string at = node.address.ToString();
    if (node.view->membership.cluster_id == 0)
      return Status(StatusCode::kInvalidArgument, at + " belongs to no cluster");
    if (node.view->membership.cluster_id != all.front().view->membership.cluster_id) {
      return Status(StatusCode::kInvalidArgument,
                    fmt::format("{} and {} belong to different clusters",
                                all.front().address.ToString(), at));
    }
  }
  return all;
}

// Extends `all` with the nodes of the same cluster that answer at an address which a node in `all`
// announces or has stored.
void SurveyStored(identity::Nodes& nodes, std::vector<Surveyed>* all) {
  const uint64_t cluster_id = all->front().view->membership.cluster_id;
  std::set<Address> asked;
  for (const Surveyed& node : *all) asked.insert(node.address);
  for (size_t next = 0; next < all->size();) {
    std::vector<Address> addresses;
    for (; next < all->size(); ++next) {
      const NodeView& view = *(*all)[next].view;
      addresses.push_back(identity::AddressOf(view.self));
      for (const shards::ShardInfo& shard : ShardsStoredBy(view))
        std::ranges::transform(shard.nodes, back_inserter(addresses), &shards::NodeInfo::address);
    }
    std::erase_if(addresses,
                  [&asked](const Address& at) { return at.port == 0 || !asked.insert(at).second; });
    for (Surveyed& node : identity::Survey(nodes, addresses)) {
      if (node.view && node.view->membership.cluster_id == cluster_id)
        all->push_back(std::move(node));
    }
  }
}

// Returns true if the newest membership of its shard among `all` has the disk of `node`.
bool IsCurrentMember(const NodeView& node, std::span<const Surveyed> all) {
  const raft::Membership* newest = &node.membership;
  for (const Surveyed& other : all) {
    if (!other.view || !identity::SameShard(other.view->membership, *newest)) continue;
    const raft::Membership& its = other.view->membership;
    if (std::tie(its.generation, its.index) > std::tie(newest->generation, newest->index))
      newest = &its;
  }
  const raft::Member* const member = newest->Find(node.self.id);
  return !node.orphaned() && node.disk != identity::Disk::kDamaged && member != nullptr &&
         member->disk_id == node.self.disk_id && node.membership.generation == newest->generation;
}

Result<RunningMembers> FindRunningMembers(std::span<const Surveyed> all) {
  RunningMembers members;
  for (const Surveyed& node : all) {
    if (!node.view || !IsCurrentMember(*node.view, all)) continue;
    const NodeView& view = *node.view;
    const auto known = members.try_emplace({view.membership.shard, view.self.id}, view).first;
    const Address first = identity::AddressOf(known->second.self);
    if (first == identity::AddressOf(view.self)) continue;
    return Status(StatusCode::kInvalidArgument,
                  fmt::format("{} runs at both {} and {}, so one of them is a copy; stop it, and "
                              "clone a backup with --restore-from if you need a second cluster",
                              NameInShard(view.membership.shard, view.self.id), first.ToString(),
                              identity::AddressOf(view.self).ToString()));
  }
  return members;
}

// Fails unless the other nodes can use `node`, which the operator has named, as a member.
Status CheckNamed(const Surveyed& node, std::span<const Surveyed> all) {
  const std::string at = node.address.ToString();
  if (!IsCurrentMember(*node.view, all)) {
    return {StatusCode::kInvalidArgument,
            at + " is fenced, damaged or no longer a member; leave it out, and replace it later"};
  }
  const Address announced = identity::AddressOf(node.view->self);
  const auto there = std::ranges::find(all, announced, &Surveyed::address);
  if (there != all.end() && there->view->self == node.view->self) return {};
  return {StatusCode::kInvalidArgument,
          fmt::format("{} announces the address {}, but does not answer there; correct its "
                      "raft.announce-host and raft.announce-raft-port",
                      at, announced.ToString())};
}

void WarnOfAbsentMembers(const RunningMembers& members) {
  std::set<RunningMembers::key_type> absent;
  for (const auto& [key, node] : members) {
    for (const shards::ShardInfo& shard : ShardsStoredBy(node)) {
      for (const shards::NodeInfo& listed : shard.nodes) {
        if (members.contains({shard.id, listed.id}) || !absent.emplace(shard.id, listed.id).second)
          continue;
        PrintWarning(fmt::format("{} does not answer at {}; if it has moved, name its address too",
                                 NameInShard(shard.id, listed.id), listed.address.ToString()));
      }
    }
  }
}

std::vector<Address> AnnouncedBy(const RunningMembers& members) {
  std::vector<Address> addresses;
  for (const auto& [key, node] : members) addresses.push_back(identity::AddressOf(node.self));
  return addresses;
}

// Sends the introduction to all members, and returns the first error.
Status SendIntroduction(identity::Nodes& nodes, const RunningMembers& members) {
  identity::Introduce request;
  for (const auto& [key, node] : members) {
    request.cluster_id = node.membership.cluster_id;
    request.nodes.push_back({node.membership.shard, node.membership.generation, node.self});
  }
  const std::vector<Address> addresses = AnnouncedBy(members);
  const auto replies = nodes.AskEach(addresses, identity::kIntroduce, request);
  for (size_t i = 0; i < replies.size(); ++i)
    KIWI_RETURN_IF_ERROR(replies[i].status().WithContext(addresses[i].ToString()));
  return {};
}

// Returns ok if `node` serves, and has stored the addresses of all `members`. Returns kBusy if it
// may still get there.
Status CheckReconnected(const Surveyed& node, const RunningMembers& members) {
  const std::string at = node.address.ToString();
  if (!node.view) return {StatusCode::kBusy, at + " does not answer: " + node.error};
  if (node.view->leader == raft::kNoNode && node.view->maybe_short) {
    return {StatusCode::kBusy,
            at + " has no leader, and may have lost writes in a crash; if most voters have, pass "
                 "the same addresses to kiwi-ctl recover, and then repeat this command"};
  }
  if (node.view->leader == raft::kNoNode)
    return {StatusCode::kBusy, at + " has no leader; most voters of its shard must answer"};
  if (const identity::Condition check_in = ShardPartOf(*node.view).condition;
      check_in.state != identity::State::kServing) {
    const bool waits = check_in.state == identity::State::kWaiting;
    return {waits ? StatusCode::kBusy : StatusCode::kInvalidArgument,
            at + " does not serve: " + check_in.ToString()};
  }
  for (const shards::ShardInfo& shard : ShardsStoredBy(*node.view)) {
    for (const shards::NodeInfo& listed : shard.nodes) {
      const auto member = members.find({shard.id, listed.id});
      if (member == members.end() || identity::AddressOf(member->second.self) == listed.address)
        continue;
      return {StatusCode::kBusy, fmt::format("{} has not stored the address of {} yet", at,
                                             NameInShard(shard.id, listed.id))};
    }
  }
  return {};
}

Status Reconnect(identity::Nodes& nodes, const RunningMembers& members, int64_t timeout_ms) {
  Status introduced;
  int64_t due_ns = 0;
  return RetryWhileBusy(timeout_ms, [&]() -> Status {
    if (const int64_t now_ns = SystemClock().MonotonicNs(); now_ns >= due_ns) {
      introduced = SendIntroduction(nodes, members);
      due_ns = now_ns + kIntroductionPeriodNs;
    }
    Status worst;
    for (const Surveyed& node : identity::Survey(nodes, AnnouncedBy(members))) {
      const Status status = CheckReconnected(node, members);
      if (!status.ok() && status.code() != StatusCode::kBusy) return status;
      if (worst.ok()) worst = status;
    }
    // A failed introduction matters only if the nodes do not meet without it.
    if (worst.ok() || introduced.ok()) return worst;
    return {StatusCode::kBusy, fmt::format("{} ({})", worst.message(), introduced.message())};
  });
}

// Any node accepts RAFT.NODE ADDRESS while there is no leader. Otherwise only the leader does.
Status SetMemberAddress(const ClusterClientOptions& options, const std::string& id,
                        const std::string& address) {
  const std::vector<std::string> command = {"RAFT.NODE", "ADDRESS", id, address};
  ClusterClient cluster(options, &SystemClock());
  // Use the connection directly, because SendToAny would repeat the command after NOTLEADER.
  std::unique_ptr<Client> node;
  KIWI_RETURN_IF_ERROR(cluster.SendToAny({"RAFT.STATUS"}, &node).status());
  node->SetTimeout(options.timeout_ms);
  KIWI_ASSIGN_OR_RETURN(Value reply, node->Command(command));
  if (reply.error && reply.text.starts_with("NOTLEADER")) {
    KIWI_ASSIGN_OR_RETURN(reply, cluster.SendToLeader(command));
  }
  if (reply.error) return ErrorOf(reply);
  Print(reply.text + "\n", {{"reply", reply.text}});
  return {};
}

}  // namespace

bool NamesOneMember(const std::vector<std::string>& args) {
  int64_t id = 0;
  return args.size() == 2 && ParseInt64(args.front(), &id);
}

Status ChangeAddresses(const RaftAccessOptions& options) {
  if (NamesOneMember(options.addresses))
    return SetMemberAddress(options.cluster, options.addresses[0], options.addresses[1]);
  KIWI_ASSIGN_OR_RETURN(const RaftAccess access, OpenRaftAccess(options));
  KIWI_ASSIGN_OR_RETURN(std::vector<Surveyed> all,
                        SurveyNamed(*access.nodes, access.addresses, options.cluster.timeout_ms));
  if (all.front().view->self.raft_port == 0)
    return {StatusCode::kInvalidArgument, "this node has no raft.port, and so no peers to tell"};
  SurveyStored(*access.nodes, &all);
  KIWI_ASSIGN_OR_RETURN(const RunningMembers members, FindRunningMembers(all));
  for (const Surveyed& node : std::span(all).first(access.addresses.size()))
    KIWI_RETURN_IF_ERROR(CheckNamed(node, all));
  WarnOfAbsentMembers(members);
  KIWI_RETURN_IF_ERROR(Reconnect(*access.nodes, members, options.cluster.timeout_ms));
  for (const auto& [key, node] : members) {
    const std::string at = identity::AddressOf(node.self).ToString();
    Print(fmt::format("{} is at {}\n", NameInShard(key.first, key.second), at),
          Listed("nodes", {{"shard", key.first}, {"node", key.second}, {"address", at}}));
  }
  return {};
}

void IntroduceNodes(identity::Nodes& nodes, const recovery::ClusterSurvey& cluster) {
  std::vector<Surveyed> all;
  for (const auto& [id, group] : cluster.groups) std::ranges::copy(group.nodes, back_inserter(all));
  if (const Result<RunningMembers> members = FindRunningMembers(all); members.ok())
    (void)SendIntroduction(nodes, *members);
}

Subcommand AddressSubcommand() {
  Subcommand command =
      OnRaftPorts("address", "Reconnect nodes that have moved to new addresses",
                  [](const RaftAccessOptions& access, const Globals& globals) {
                    return WithKeys({}, [&](const MasterKeys&) {
                      if (NamesOneMember(access.addresses)) {
                        if (const Status one = AnnounceShard(globals.cluster); !one.ok())
                          return ExitCode(one);
                      }
                      return RunOffline([&] { return ChangeAddresses(access); });
                    });
                  });
  command.footer.insert(
      0,
      "Name the new Raft addresses of all nodes that have moved, in any shard.\n"
      "Given ID RAFT-HOST:PORT, it tells only the shard of --node, and verifies nothing.\n");
  return command;
}

}  // namespace kiwi::ctl
