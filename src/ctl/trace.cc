#include "ctl/trace.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/trace.h"
#include "ctl/output.h"
#include "ctl/status.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kAnswerMs = 2000;
constexpr char kTraceMissing[] = " does not answer, so its lines are missing";

struct NodeTrace {
  std::string name;  // Its id, followed by its shard if there are shards.
  Address address;
  std::vector<Value> lines;  // The reply to RAFT.TRACE.
};

// Appends `suffix` to the ids of the nodes.
Result<std::vector<NodeTrace>> CollectTraces(const ClusterClientOptions& options,
                                             const std::string& id, const std::string& suffix) {
  const int64_t timeout_ms = std::min(options.timeout_ms, kAnswerMs);
  std::vector<Address> addresses = options.nodes;
  std::vector<NodeTrace> nodes;
  const auto is_missing = [&](const Value& node_id) {
    return std::ranges::count(nodes, node_id.text + suffix, &NodeTrace::name) == 0;
  };
  Value members;
  Status last;
  for (size_t i = 0; i < addresses.size(); ++i) {
    const Address node = addresses[i];
    const Result<Value> status = AskNodeStatus(node, options, timeout_ms);
    const Result<Value> trace =
        status.ok() ? AskNode(node, options.connect, timeout_ms, {"RAFT.TRACE", id}) : status;
    if (!trace.ok() || trace->error) {
      last = trace.ok() ? Status(StatusCode::kUnavailable, node.ToString() + ": " + trace->text)
                        : trace.status();
      continue;
    }
    // A node may have two addresses.
    if (const Value& own = (*status)["node_id"]; is_missing(own))
      nodes.push_back({own.text + suffix, node, trace->items});
    members = (*status)["members"];
    AddMemberAddresses(*status, &addresses);
  }
  if (nodes.empty()) return last;
  for (const Value& member : members.items) {
    if (is_missing(member["id"])) PrintNote("node " + member["id"].text + suffix + kTraceMissing);
  }
  return nodes;
}

Result<std::vector<NodeTrace>> CollectTracesOfShards(const ClusterClientOptions& options,
                                                     const Topology& topology,
                                                     const std::string& id) {
  std::vector<NodeTrace> nodes;
  Status last;
  for (const Shard& shard : topology.shards) {
    const auto found = CollectTraces(OptionsFor(shard, options), id, " of " + shard.Label());
    if (found.ok()) {
      nodes.insert(nodes.end(), found->begin(), found->end());
    } else {
      last = found.status();
      PrintNote(shard.Label() + kTraceMissing);
    }
  }
  if (nodes.empty()) return last;
  return nodes;
}

// Each line shows when it was written, and how long after the line before it.
std::string DrawBranch(const NodeTrace& node, bool last) {
  std::string text =
      fmt::format("{} node {}, {}\n", last ? "└─" : "├─", node.name, node.address.ToString());
  int64_t before_us = node.lines.front()["unix_us"].number();
  for (const Value& line : node.lines) {
    const int64_t unix_us = line["unix_us"].number();
    const std::string time_of_day = UtcText(unix_us).substr(11, 15);
    text += fmt::format("{}  {} {} {:>+10.3f} ms  {}\n", last ? " " : "│",
                        &line == &node.lines.back() ? "└─" : "├─", time_of_day,
                        static_cast<double>(unix_us - before_us) / 1000, line["line"].text);
    before_us = unix_us;
  }
  return text;
}

}  // namespace

Result<std::string> DescribeTrace(const ClusterClientOptions& options, const Topology& topology,
                                  const std::string& id) {
  KIWI_ASSIGN_OR_RETURN(std::vector<NodeTrace> nodes,
                        topology.sharded() ? CollectTracesOfShards(options, topology, id)
                                           : CollectTraces(options, id, ""));
  std::erase_if(nodes, [](const NodeTrace& node) { return node.lines.empty(); });
  if (nodes.empty()) {
    return Status(StatusCode::kNotFound,
                  "no node has lines about " + id +
                      ": clients set an id with CLIENT TRACE, and nodes keep the last 8192 lines");
  }
  // The clocks of machines differ, so the node that received the request comes first, whatever they say.
  std::ranges::sort(nodes, {}, [](const NodeTrace& node) {
    const auto received = [](const Value& line) {
      return line["line"].text.starts_with(kTraceStart);
    };
    return std::pair(std::ranges::none_of(node.lines, received),
                     node.lines.front()["unix_us"].number());
  });
  std::string text = "trace " + id + "\n";
  for (const NodeTrace& node : nodes) text += DrawBranch(node, &node == &nodes.back());
  return text;
}

}  // namespace kiwi::ctl
