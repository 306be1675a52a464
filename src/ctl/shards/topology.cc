#include "ctl/shards/topology.h"

#include <algorithm>
#include <set>
#include <sstream>
#include <utility>

#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr size_t kRangesShownMax = 4;
constexpr int64_t kPeekMs = 2000;

ShardNode ParseNode(const Value& map, bool tls) {
  return {.id = static_cast<uint64_t>(map["id"].number()),
          .name = map["name"].text,
          .address = {.host = map["host"].text,
                      .port = static_cast<int>(map[tls ? "tls-port" : "port"].number())},
          .raft_address = map["raft-address"].text};
}

Result<Shard> ParseShard(const Value& map, bool tls) {
  Shard parsed;
  parsed.id = static_cast<shards::ShardId>(map["id"].number());
  parsed.name = map["name"].text;
  KIWI_ASSIGN_OR_RETURN(parsed.slots, ParseSlots(map["slots"].text));
  parsed.draining = map["draining"].number() != 0;
  parsed.ok = map["state"].text == "ok";
  parsed.migrating = map["migrating"].number() != 0;
  parsed.archived = map["archived"].number() != 0;
  parsed.leader = static_cast<uint64_t>(map["leader"].number());
  parsed.keys = map["keys"].number();
  parsed.bytes = map["bytes"].number();
  for (const Value& node : map["nodes"].items) parsed.nodes.push_back(ParseNode(node, tls));
  if (parsed.nodes.empty()) {
    return Status(StatusCode::kInvalidArgument, "SHARD STATUS lists no node of " + parsed.Label());
  }
  return parsed;
}

}  // namespace

const Shard* Topology::Find(shards::ShardId id) const {
  const auto found = std::ranges::find(shards, id, &Shard::id);
  return found == shards.end() ? nullptr : &*found;
}

Result<shards::SlotSet> ParseSlots(std::string_view text) {
  shards::SlotSet slots;
  std::istringstream input{std::string(text)};
  while (!(input >> std::ws).eof()) {
    shards::SlotRange range;
    char dash = 0;
    if (!(input >> range.first >> dash >> range.last) || dash != '-' || !range.Valid()) {
      return Status(StatusCode::kInvalidArgument, "invalid slot ranges: " + std::string(text));
    }
    slots = slots | shards::SlotSet(range);
  }
  return slots;
}

std::string DescribeSlots(const shards::SlotSet& slots) {
  const std::vector<shards::SlotRange>& ranges = slots.ranges();
  if (ranges.size() <= kRangesShownMax) return ranges.empty() ? "-" : slots.ToString();
  const shards::SlotSet shown = slots & shards::SlotSet({0, ranges[kRangesShownMax - 1].last});
  return shown.ToString() + " and " + std::to_string(ranges.size() - kRangesShownMax) + " more";
}

Result<Topology> ParseTopology(const Value& reply, bool tls) {
  Topology topology;
  if (reply.error) {
    if (reply.error_code() == "ERR") return topology;
    return Status(StatusCode::kInvalidArgument, reply.text);
  }
  topology.cluster_id = reply["cluster-id"].text;
  topology.version = reply["version"].number();
  topology.own = static_cast<shards::ShardId>(reply["shard"].number());
  topology.balancing = reply["balancing"].number() != 0;
  for (const Value& map : reply["shards"].items) {
    KIWI_ASSIGN_OR_RETURN(Shard parsed, ParseShard(map, tls));
    topology.shards.push_back(std::move(parsed));
  }
  return topology;
}

Result<Topology> ReadTopology(const ClusterClientOptions& options, Clock* clock) {
  // `client` is passed only so that SendToAny reports a broken connection as kNetwork rather than
  // kUnknownOutcome.
  std::unique_ptr<Client> client;
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(options, clock).SendToAny({"SHARD", "STATUS"}, &client));
  return ParseTopology(reply, options.connect.tls != nullptr);
}

Result<Topology> PeekTopology(const Address& node, const ClusterClientOptions& options) {
  KIWI_ASSIGN_OR_RETURN(
      const Value reply,
      AskNode(node, options.connect, std::min(options.timeout_ms, kPeekMs), {"SHARD", "STATUS"}));
  return ParseTopology(reply, options.connect.tls != nullptr);
}

ClusterClientOptions OptionsFor(const Shard& shard, ClusterClientOptions options) {
  options.shard = shard.id;
  options.nodes.clear();
  for (const ShardNode& node : shard.nodes) {
    const auto place = node.id == shard.leader ? options.nodes.begin() : options.nodes.end();
    options.nodes.insert(place, node.address);
  }
  return options;
}

Status AnnounceShard(const ClusterClientOptions& options) {
  std::set<shards::ShardId> shards;
  for (const Address& node : options.nodes) {
    const Result<Topology> topology = PeekTopology(node, options);
    if (topology.ok() && topology->sharded()) shards.insert(topology->own);
  }
  if (shards.size() > 1) {
    return {StatusCode::kInvalidArgument, "this command acts on one shard: name only its nodes"};
  }
  for (const shards::ShardId id : shards)
    PrintNote("acting only on " + shards::ShardName(id) + ", to which --node belongs");
  return {};
}

}  // namespace kiwi::ctl
