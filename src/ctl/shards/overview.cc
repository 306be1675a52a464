#include "ctl/shards/overview.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <future>
#include <nlohmann/json.hpp>
#include <utility>

#include "ctl/shards/slot_mover.h"
#include "ctl/status.h"

namespace kiwi::ctl {
namespace {

using OrderedJson = nlohmann::ordered_json;

// This leaves ClusterClient::Status the time to settle for a node that is no leader.
constexpr int64_t kShardAnswerMs = 6000;

// Returns the entry of RAFT.STATUS for a node, or an empty value.
Value MemberOf(const Value& raft, const ShardNode& node) {
  for (const Value& member : raft["members"].items) {
    if (member["id"].text == std::to_string(node.id)) return member;
  }
  return {};
}

std::string NameOfOwner(const Topology& topology, const std::string& node_name) {
  for (const Shard& shard : topology.shards) {
    if (std::ranges::count(shard.nodes, node_name, &ShardNode::name) != 0) return shard.Label();
  }
  return "node " + node_name;
}

// Returns why the node does not serve as a shard of this cluster, or an empty string.
std::string ServiceFault(const Value& raft, const std::string& cluster_id) {
  const std::string& state = raft["state"].text;
  if (state != "blank" && raft["cluster_id"].text != cluster_id)
    return "another cluster answers at its address";
  return state == "serving" ? WriteFault(raft) : "it is " + state + "; see kiwi-ctl recover";
}

OrderedJson ObjectOf(const Value& map) { return OrderedJson::parse(JsonOfMap(map)); }

}  // namespace

Overview Overview::Collect(Topology topology, const ClusterClientOptions& options, Clock* clock) {
  ClusterClientOptions brief = options;
  brief.timeout_ms = std::min(options.timeout_ms, kShardAnswerMs);
  std::vector<std::future<Report>> reports;
  reports.reserve(topology.shards.size());
  for (const Shard& shard : topology.shards) {
    reports.push_back(std::async(Ask, OptionsFor(shard, brief), topology.cluster_id, clock));
  }
  Overview overview;
  for (std::future<Report>& report : reports) overview.reports_.push_back(report.get());

  if (overview.reports_.front().raft["role"].text == "leader") {
    const Result<Value> health = ClusterClient(OptionsFor(topology.shards.front(), brief), clock)
                                     .TellLeader({"SHARD", "HEALTH"});
    if (health.ok() && !health->error) {
      overview.health_ = *health;
    } else {
      overview.health_error_ = health.ok() ? health->text : std::string(health.status().message());
    }
  } else {
    overview.health_error_ = "the first shard has no leader";
  }
  overview.topology_ = std::move(topology);
  return overview;
}

Overview::Report Overview::Ask(const ClusterClientOptions& shard, const std::string& cluster_id,
                               Clock* clock) {
  const Result<Value> raft = ClusterClient(shard, clock).Status(/*any=*/true);
  if (!raft.ok()) return {.fault = std::string(raft.status().message())};
  Report report{.raft = *raft, .fault = ServiceFault(*raft, cluster_id)};
  AddWarnings(shard, &report.raft);
  if ((*raft)["role"].text != "leader") {
    if (report.fault.empty()) report.fault = "its leader cannot be reached from here";
    return report;
  }
  const Result<Value> migrations =
      ClusterClient(shard, clock).TellLeader({"CLUSTER", "GETSLOTMIGRATIONS"});
  if (migrations.ok()) report.migrations = RunningExports(*migrations);
  return report;
}

std::vector<std::string> Overview::Faults() const {
  std::vector<std::string> faults;
  shard::SlotSet unowned = shard::SlotSet::All();
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    unowned = unowned - shard.slots;
    if (!reports_[i].fault.empty()) faults.push_back(shard.Label() + ": " + reports_[i].fault);
  }
  if (!unowned.empty()) faults.push_back("no shard owns the slots " + DescribeSlots(unowned));
  if (topology_.Find(topology_.own) == nullptr) {
    faults.push_back(
        fmt::format("shard {} was removed: name a node of another one with --node", topology_.own));
  }
  return faults;
}

Value Overview::HealthOf(const Shard& shard, const ShardNode& node) const {
  for (const Value& entry : health_.items) {
    if (entry["shard"].number() == shard.id && entry["node"].text == std::to_string(node.id)) {
      return entry;
    }
  }
  return {};
}

std::string Overview::ShardTable() const {
  std::vector<TableRow> rows = {{"shard", "state", "slots", "keys", "size", "ranges"}};
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    const char* const working = shard.draining ? "draining" : "ok";
    rows.push_back({std::to_string(shard.id), reports_[i].fault.empty() ? working : "down",
                    std::to_string(shard.slots.size()), std::to_string(shard.keys),
                    DescribeSize(shard.bytes), DescribeSlots(shard.slots)});
  }
  return Table(rows);
}

std::string Overview::NodeTable() const {
  std::vector<TableRow> rows = {
      {"shard", "node", "role", "raft", "clients", "state", "lag", "health", "reason"}};
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    for (const ShardNode& node : shard.nodes) {
      const Value member = MemberOf(reports_[i].raft, node);
      const Value health = HealthOf(shard, node);
      rows.push_back({std::to_string(shard.id), std::to_string(node.id), Cell(member["role"]),
                      node.raft_address, node.address.ToString(), Cell(member["state"]),
                      Cell(member["lag_entries"]), Cell(health["score"]), health["reason"].text});
    }
  }
  return Table(rows);
}

std::string Overview::Activities() const {
  std::string text;
  for (size_t i = 0; i < reports_.size(); ++i) {
    const std::string label = topology_.shards[i].Label();
    for (const Value& migration : reports_[i].migrations) {
      const Result<shard::SlotSet> slots = ParseSlots(migration["slot_ranges"].text);
      text += fmt::format("{}: moving the slots {} to {}: {}\n", label,
                          slots.ok() ? DescribeSlots(*slots) : migration["slot_ranges"].text,
                          NameOfOwner(topology_, migration["target_node"].text),
                          migration["state"].text);
    }
    for (const std::string& line : DescribeConditions(reports_[i].raft)) {
      text += fmt::format("{}: {}\n", label, line);
    }
  }
  if (!health_error_.empty()) text += "no health scores: " + health_error_ + "\n";
  return text;
}

std::string Overview::Text() const {
  const std::string activities = Activities();
  return fmt::format("{} shard{}, balancer {}; seen by shard {}\n{}\n{}{}{}", reports_.size(),
                     reports_.size() == 1 ? "" : "s", topology_.balancing ? "on" : "off",
                     topology_.own, ShardTable(), NodeTable(), activities.empty() ? "" : "\n",
                     activities);
}

std::string Overview::Json() const {
  OrderedJson shards = OrderedJson::array();
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    OrderedJson health = OrderedJson::array();
    for (const ShardNode& node : shard.nodes) {
      if (const Value entry = HealthOf(shard, node); entry.list) health.push_back(ObjectOf(entry));
    }
    OrderedJson migrations = OrderedJson::array();
    for (const Value& migration : reports_[i].migrations) migrations.push_back(ObjectOf(migration));
    shards.push_back({{"id", shard.id},
                      {"name", shard.name},
                      {"slots", shard.slots.ToString()},
                      {"slot_count", shard.slots.size()},
                      {"draining", shard.draining},
                      {"keys", shard.keys},
                      {"bytes", shard.bytes},
                      {"fault", reports_[i].fault},
                      {"raft", ObjectOf(reports_[i].raft)},
                      {"health", std::move(health)},
                      {"migrations", std::move(migrations)}});
  }
  const OrderedJson all = {{"cluster_id", topology_.cluster_id},
                           {"shard", topology_.own},
                           {"balancing", topology_.balancing},
                           {"faults", Faults()},
                           {"shards", std::move(shards)}};
  return all.dump(-1, ' ', false, OrderedJson::error_handler_t::replace);
}

}  // namespace kiwi::ctl
