#include "ctl/shards/resharding.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <string>
#include <utility>
#include <vector>

#include "ctl/shards/slot_mover.h"
#include "ctl/shards/topology.h"
#include "ctl/status.h"

namespace kiwi::ctl {
namespace {

// Each further plan follows a migration by somebody else, who works towards the same goal.
constexpr int kPlansMax = 1000;

struct PlannedMove {
  SlotMove move;
  int64_t bytes = 0;
};
using MovePlan = std::vector<PlannedMove>;

void Say(const std::string& line) {
  std::puts(line.c_str());
  std::fflush(stdout);
}

Result<Topology> ReadSharded(DeploymentClient* deployment) {
  KIWI_ASSIGN_OR_RETURN(Topology topology, deployment->Read());
  if (topology.sharded()) return topology;
  return Status(StatusCode::kInvalidArgument, "this cluster has no shards; see kiwi-ctl shard add");
}

// Returns the server's plan. Unless `only_source` is kNoShard, it keeps only the moves from that shard.
Result<MovePlan> FetchPlan(DeploymentClient* deployment, shard::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, deployment->Tell({"SHARD", "PLAN", "SLOTS"}));
  MovePlan plan;
  for (const Value& action : reply.items) {
    if (action["action"].text != "migrate") {
      return Status(StatusCode::kUnavailable, "there is no plan: " + action["description"].text);
    }
    SlotMove move{.source = static_cast<shard::ShardId>(action["source"].number()),
                  .target = static_cast<shard::ShardId>(action["target"].number())};
    KIWI_ASSIGN_OR_RETURN(move.slots, ParseSlots(action["slots"].text));
    if (only_source != shard::kNoShard && move.source != only_source) continue;
    plan.push_back({.move = std::move(move), .bytes = action["bytes"].number()});
  }
  return plan;
}

void PrintPlan(const MovePlan& plan) {
  if (plan.empty()) return Say("No slots need to move.");
  std::vector<TableRow> rows = {{"step", "from", "to", "slots", "size", "ranges"}};
  for (const auto& [move, bytes] : plan) {
    rows.push_back({std::to_string(rows.size()), fmt::format("shard {}", move.source),
                    fmt::format("shard {}", move.target), std::to_string(move.slots.size()),
                    DescribeSize(bytes), DescribeSlots(move.slots)});
  }
  std::fputs(Table(rows).c_str(), stdout);
  std::fflush(stdout);
}

Status ShowPlan(DeploymentClient* deployment, shard::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(deployment, only_source));
  PrintPlan(plan);
  return {};
}

// Returns kBusy if somebody else has moved slots, which makes the rest of the plan obsolete.
Status CarryOut(DeploymentClient* deployment, const MovePlan& plan, const Topology& planned_for) {
  shard::SlotSet moved;
  for (size_t i = 0; i < plan.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const Topology now, AwaitNoMigration(deployment));
    const auto same = [&moved](const Shard& a, const Shard& b) {
      return a.id == b.id && a.slots - moved == b.slots - moved;
    };
    if (!std::ranges::equal(now.shards, planned_for.shards, same)) {
      return {StatusCode::kBusy, "other slots have moved meanwhile"};
    }
    const SlotMove& move = plan[i].move;
    const auto report = [&](const std::string& text) {
      Say(fmt::format("step {} of {}, shard {} to shard {}: {}", i + 1, plan.size(), move.source,
                      move.target, text));
    };
    KIWI_RETURN_IF_ERROR(MoveSlots(deployment, move, report));
    report("done");
    moved = moved | move.slots;
  }
  return {};
}

// Carries out one whole plan. It asks for no further one, because writes would keep it busy for ever.
Status FollowPlan(DeploymentClient* deployment, shard::ShardId only_source) {
  for (int round = 1;; ++round) {
    KIWI_ASSIGN_OR_RETURN(Topology topology, deployment->Read());
    if (std::ranges::any_of(topology.shards, &Shard::migrating)) {
      Say("Waiting for a running migration.");
      KIWI_ASSIGN_OR_RETURN(topology, AwaitNoMigration(deployment));
    }
    KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(deployment, only_source));
    PrintPlan(plan);
    Status status = CarryOut(deployment, plan, topology);
    if (status.code() != StatusCode::kBusy || round == kPlansMax) return status;
    Say(fmt::format("Planning again, because {}.", status.message()));
  }
}

Status WithAdvice(const Status& status, const std::string& advice) {
  if (status.ok()) return status;
  return {status.code(), fmt::format("{}\n{}", status.message(), advice)};
}

Result<std::string> RaftAddressOf(const Address& node, const DeploymentClient& deployment) {
  ClusterClientOptions options = deployment.options();
  options.nodes = {node};
  KIWI_ASSIGN_OR_RETURN(const Value status,
                        ClusterClient(options, deployment.clock()).Status(/*any=*/false));
  for (const Value& member : status["members"].items) {
    const std::string& address = member["address"].text;
    if (member["id"].text == status["node_id"].text && !address.empty()) return address;
  }
  return Status(StatusCode::kInvalidArgument,
                node.ToString() + " cannot be a shard: start it with raft.port");
}

bool HasNodeAt(const Shard& shard, const std::string& raft_address) {
  return std::ranges::count(shard.nodes, raft_address, &ShardNode::raft_address) != 0;
}

// The server plans only for shards that it has, so this is an estimate.
Status PreviewAddition(DeploymentClient* deployment, const std::string& raft_address) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, deployment->Read());
  int64_t bytes = 0;
  int64_t sharing = 1;
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, raft_address)) {
      Say(fmt::format("That cluster is {} already.", shard.Label()));
      return ShowPlan(deployment, shard::kNoShard);
    }
    bytes += shard.bytes;
    sharing += shard.draining ? 0 : 1;
  }
  if (!topology.sharded()) Say("Would make this cluster the first shard.");
  Say(fmt::format("Would add the cluster of {} as a shard, and move {} there.", raft_address,
                  topology.sharded() ? "about " + DescribeSize(bytes / sharing) : "half the data"));
  return {};
}

// Fails if the plan has left slots on a draining shard, or none on another one.
Status CheckSettled(const Shard& shard) {
  if (shard.draining == shard.slots.empty()) return {};
  return {StatusCode::kUnavailable,
          fmt::format("{} {}; see kiwi-ctl status", shard.Label(),
                      shard.draining ? "is draining, but still has slots"
                                     : "gets no slots, because it is full or unhealthy")};
}

Status Drain(DeploymentClient* deployment, shard::ShardId id) {
  KIWI_RETURN_IF_ERROR(FollowPlan(deployment, id));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(deployment));
  const Shard* const shard = topology.Find(id);
  if (shard == nullptr) return {};
  KIWI_RETURN_IF_ERROR(CheckSettled(*shard));
  Status removed = deployment->Tell({"SHARD", "REMOVE", std::to_string(id)}).status();
  if (removed.ok()) return removed;
  // If the first reply was lost, the repeated command has found no such shard.
  KIWI_ASSIGN_OR_RETURN(const Topology after, deployment->Read());
  return after.Find(id) == nullptr ? Status() : removed;
}

Status EvenOut(DeploymentClient* deployment) {
  KIWI_RETURN_IF_ERROR(FollowPlan(deployment, shard::kNoShard));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(deployment));
  for (const Shard& shard : topology.shards) KIWI_RETURN_IF_ERROR(CheckSettled(shard));
  // The server refuses a further plan if a full shard has kept this one short.
  const Status further = FetchPlan(deployment, shard::kNoShard).status();
  return further.code() == StatusCode::kInvalidArgument ? further : Status();
}

Result<shard::ShardId> Enlist(DeploymentClient* deployment, const Address& node) {
  KIWI_ASSIGN_OR_RETURN(const std::string raft_address, RaftAddressOf(node, *deployment));
  KIWI_ASSIGN_OR_RETURN(const Value reply, deployment->Tell({"SHARD", "ADD", raft_address}));
  const auto id = static_cast<shard::ShardId>(reply.number());
  Say(fmt::format("The cluster of {} is shard {}.", node.ToString(), id));
  return id;
}

constexpr char kRunAgain[] = "No data are lost. Run the same command again to continue.";

}  // namespace

Status AddShard(DeploymentClient* deployment, const Address& node, bool dry_run) {
  if (dry_run) {
    KIWI_ASSIGN_OR_RETURN(const std::string raft_address, RaftAddressOf(node, *deployment));
    return PreviewAddition(deployment, raft_address);
  }
  KIWI_ASSIGN_OR_RETURN(const shard::ShardId id, Enlist(deployment, node));
  const auto is_up = [id](const Topology& topology) {
    const Shard* const added = topology.Find(id);
    return added == nullptr || added->ok;
  };
  KIWI_RETURN_IF_ERROR(WithAdvice(deployment->Await(is_up).status(), kRunAgain));
  KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(deployment), kRunAgain));
  Say(fmt::format("Shard {} is in service.", id));
  return {};
}

Status EnlistShard(DeploymentClient* deployment, const Address& node) {
  return Enlist(deployment, node).status();
}

Status RemoveShard(DeploymentClient* deployment, shard::ShardId id, bool dry_run) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadSharded(deployment));
  const Shard* const shard = topology.Find(id);
  if (shard == nullptr) return {StatusCode::kNotFound, fmt::format("there is no shard {}", id)};
  if (id == shard::kFirstShard) {
    return {StatusCode::kInvalidArgument,
            "shard 1 keeps the list of shards, and cannot be removed"};
  }
  if (dry_run) {
    Say(fmt::format("Would move the {} slots of shard {} ({}) to the other shards, and remove it.",
                    shard->slots.size(), id, DescribeSize(shard->bytes)));
    return shard->draining ? ShowPlan(deployment, id) : Status();
  }
  KIWI_RETURN_IF_ERROR(deployment->Tell({"SHARD", "DRAIN", std::to_string(id)}).status());
  KIWI_RETURN_IF_ERROR(WithAdvice(
      Drain(deployment, id),
      fmt::format("{} To keep the shard instead: kiwi-ctl shard drain {} cancel", kRunAgain, id)));
  Say(fmt::format("Shard {} is removed. Stop its nodes once no client has only their addresses.",
                  id));
  return {};
}

Status RemoveShardAt(DeploymentClient* deployment, const Address& raft_address, bool dry_run) {
  const std::string address = raft_address.ToString();
  KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadSharded(deployment));
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, address)) return RemoveShard(deployment, shard.id, dry_run);
  }
  Say(fmt::format("No shard has a node with the raft address {}.", address));
  return {};
}

Status Rebalance(DeploymentClient* deployment, bool dry_run) {
  KIWI_RETURN_IF_ERROR(ReadSharded(deployment).status());
  if (dry_run) return ShowPlan(deployment, shard::kNoShard);
  KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(deployment), kRunAgain));
  Say("The plan is complete.");
  return {};
}

}  // namespace kiwi::ctl
