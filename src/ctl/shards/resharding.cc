#include "ctl/shards/resharding.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <string>
#include <utility>
#include <vector>

#include "ctl/output.h"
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

Result<Topology> ReadSharded(DirectoryClient* directory) {
  KIWI_ASSIGN_OR_RETURN(Topology topology, directory->Read());
  if (topology.sharded()) return topology;
  return Status(StatusCode::kInvalidArgument, "this cluster has no shards; see kiwi-ctl shard add");
}

// Returns the server's plan. Unless `only_source` is kNoShard, it keeps only the moves from that shard.
Result<MovePlan> FetchPlan(DirectoryClient* directory, shard::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, directory->Tell({"SHARD", "PLAN", "SLOTS"}));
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
  if (plan.empty()) return PrintLine("No slots need to move.");
  std::vector<TableRow> rows = {{"step", "from", "to", "slots", "size", "ranges"}};
  for (const auto& [move, bytes] : plan) {
    rows.push_back({std::to_string(rows.size()), fmt::format("shard {}", move.source),
                    fmt::format("shard {}", move.target), std::to_string(move.slots.size()),
                    DescribeSize(bytes), DescribeSlots(move.slots)});
  }
  std::fputs(Table(rows).c_str(), stdout);
  std::fflush(stdout);
}

Status ShowPlan(DirectoryClient* directory, shard::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(directory, only_source));
  PrintPlan(plan);
  return {};
}

// Returns kBusy if somebody else has moved slots, which makes the rest of the plan obsolete.
Status CarryOut(DirectoryClient* directory, const MovePlan& plan, const Topology& planned_for) {
  shard::SlotSet moved;
  for (size_t i = 0; i < plan.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const Topology now, AwaitNoMigration(directory));
    const auto same = [&moved](const Shard& a, const Shard& b) {
      return a.id == b.id && a.slots - moved == b.slots - moved;
    };
    if (!std::ranges::equal(now.shards, planned_for.shards, same)) {
      return {StatusCode::kBusy, "other slots have moved meanwhile"};
    }
    const SlotMove& move = plan[i].move;
    const auto report = [&](const std::string& text) {
      PrintLine(fmt::format("step {} of {}, shard {} to shard {}: {}", i + 1, plan.size(),
                            move.source, move.target, text));
    };
    KIWI_RETURN_IF_ERROR(MoveSlots(directory, move, report));
    report("done");
    moved = moved | move.slots;
  }
  return {};
}

// Carries out one whole plan. It asks for no further one, because writes would keep it busy for ever.
Status FollowPlan(DirectoryClient* directory, shard::ShardId only_source) {
  for (int round = 1;; ++round) {
    KIWI_ASSIGN_OR_RETURN(Topology topology, directory->Read());
    if (std::ranges::any_of(topology.shards, &Shard::migrating)) {
      PrintLine("Waiting for a running migration.");
      KIWI_ASSIGN_OR_RETURN(topology, AwaitNoMigration(directory));
    }
    KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(directory, only_source));
    PrintPlan(plan);
    Status status = CarryOut(directory, plan, topology);
    if (status.code() != StatusCode::kBusy || round == kPlansMax) return status;
    PrintLine(fmt::format("Planning again, because {}.", status.message()));
  }
}

Status WithAdvice(const Status& status, const std::string& advice) {
  if (status.ok()) return status;
  return {status.code(), fmt::format("{}\n{}", status.message(), advice)};
}

bool HasNodeAt(const Shard& shard, const std::string& raft_address) {
  return std::ranges::count(shard.nodes, raft_address, &ShardNode::raft_address) != 0;
}

// The server plans only for shards that it has, so this is an estimate.
Status PreviewAddition(DirectoryClient* directory, const std::string& raft_address) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, directory->Read());
  int64_t bytes = 0;
  int64_t sharing = 1;
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, raft_address)) {
      PrintLine(fmt::format("These nodes are {} already.", shard.Label()));
      return ShowPlan(directory, shard::kNoShard);
    }
    bytes += shard.bytes;
    sharing += shard.draining ? 0 : 1;
  }
  PrintLine(
      fmt::format("Would make a shard of these nodes, and move {} there.",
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

Status Drain(DirectoryClient* directory, shard::ShardId id) {
  KIWI_RETURN_IF_ERROR(FollowPlan(directory, id));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
  const Shard* const shard = topology.Find(id);
  if (shard == nullptr) return {};
  KIWI_RETURN_IF_ERROR(CheckSettled(*shard));
  Status removed = directory->Tell({"SHARD", "REMOVE", std::to_string(id)}).status();
  if (removed.ok()) return removed;
  // If the first reply was lost, the repeated command has found no such shard.
  KIWI_ASSIGN_OR_RETURN(const Topology after, directory->Read());
  return after.Find(id) == nullptr ? Status() : removed;
}

Status EvenOut(DirectoryClient* directory) {
  KIWI_RETURN_IF_ERROR(FollowPlan(directory, shard::kNoShard));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
  for (const Shard& shard : topology.shards) KIWI_RETURN_IF_ERROR(CheckSettled(shard));
  // The server refuses a further plan if a full shard has kept this one short.
  const Status further = FetchPlan(directory, shard::kNoShard).status();
  return further.code() == StatusCode::kInvalidArgument ? further : Status();
}

constexpr char kRunAgain[] = "No data are lost. Run the same command again to continue.";

}  // namespace

Status AddShard(DirectoryClient* directory, const std::vector<std::string>& nodes, bool rebalance,
                bool dry_run) {
  if (dry_run) return PreviewAddition(directory, nodes.front());
  KIWI_ASSIGN_OR_RETURN(const shard::ShardId id, directory->AddShard(nodes));
  PrintLine(fmt::format("These nodes are shard {}.", id));
  const auto is_up = [id](const Topology& topology) {
    const Shard* const added = topology.Find(id);
    return added == nullptr || added->ok;
  };
  KIWI_RETURN_IF_ERROR(WithAdvice(directory->Await(is_up).status(), kRunAgain));
  if (rebalance) KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(directory), kRunAgain));
  PrintLine(fmt::format("Shard {} is in service.", id));
  return {};
}

Status RemoveShard(DirectoryClient* directory, shard::ShardId id, bool dry_run) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadSharded(directory));
  const Shard* const shard = topology.Find(id);
  if (shard == nullptr) return {StatusCode::kNotFound, fmt::format("there is no shard {}", id)};
  if (id == shard::kFirstShard) {
    return {StatusCode::kInvalidArgument,
            "shard 1 keeps the list of shards, and cannot be removed"};
  }
  if (dry_run) {
    PrintLine(
        fmt::format("Would move the {} slots of shard {} ({}) to the other shards, and remove it.",
                    shard->slots.size(), id, DescribeSize(shard->bytes)));
    return shard->draining ? ShowPlan(directory, id) : Status();
  }
  KIWI_RETURN_IF_ERROR(directory->Tell({"SHARD", "DRAIN", std::to_string(id)}).status());
  KIWI_RETURN_IF_ERROR(WithAdvice(
      Drain(directory, id),
      fmt::format("{} To keep the shard instead: kiwi-ctl shard drain {} cancel", kRunAgain, id)));
  PrintLine(fmt::format(
      "Shard {} is removed. Stop its nodes once no client has only their addresses.", id));
  return {};
}

Status RemoveShardAt(DirectoryClient* directory, const Address& raft_address, bool dry_run) {
  const std::string address = raft_address.ToString();
  KIWI_ASSIGN_OR_RETURN(const Topology topology, directory->Read());
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, address)) return RemoveShard(directory, shard.id, dry_run);
  }
  PrintLine(fmt::format("No shard has a node with the raft address {}.", address));
  return {};
}

Status Rebalance(DirectoryClient* directory, bool dry_run) {
  KIWI_RETURN_IF_ERROR(ReadSharded(directory).status());
  if (dry_run) return ShowPlan(directory, shard::kNoShard);
  KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(directory), kRunAgain));
  PrintLine("The plan is complete.");
  return {};
}

}  // namespace kiwi::ctl
