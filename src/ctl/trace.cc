#include "ctl/trace.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdio>
#include <utility>

#include "base/log_json.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kAnswerMs = 2000;

struct NodeAnswers {
  Value status;  // RAFT.STATUS
  Value trace;   // RAFT.TRACE
};

Result<NodeAnswers> Ask(const Address& node, const client::ConnectOptions& connect,
                        int64_t timeout_ms, const std::string& id) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<Client> client,
                        Client::Connect(node, connect, timeout_ms));
  NodeAnswers answers;
  KIWI_ASSIGN_OR_RETURN(answers.status, client->Command({"RAFT.STATUS"}));
  KIWI_ASSIGN_OR_RETURN(answers.trace, client->Command({"RAFT.TRACE", id}));
  for (const Value* answer : {&answers.status, &answers.trace}) {
    if (answer->error)
      return Status(StatusCode::kUnavailable, node.ToString() + ": " + answer->text);
  }
  return answers;
}

NodeTrace TraceOf(const Address& node, const NodeAnswers& answers) {
  NodeTrace trace{.node = answers.status["node_id"].text, .address = node.ToString()};
  for (const Value& line : answers.trace.items) {
    trace.events.push_back({.unix_us = line["unix_us"].number(),
                            .module = line["module"].text,
                            .line = line["line"].text});
  }
  return trace;
}

bool ReceivedRequest(const NodeTrace& node) {
  return std::any_of(node.events.begin(), node.events.end(), [](const TraceEvent& event) {
    return event.line.starts_with("request received");
  });
}

bool Contains(const std::vector<NodeTrace>& nodes, const std::string& id) {
  return std::any_of(nodes.begin(), nodes.end(), [&id](const auto& n) { return n.node == id; });
}

// Appends `suffix` to the ids of nodes.
Result<std::vector<NodeTrace>> CollectFromCluster(const ClusterClientOptions& options,
                                                  const std::string& id,
                                                  const std::string& suffix) {
  std::vector<Address> addresses = options.nodes;
  std::vector<NodeTrace> nodes;
  Value members;
  Status last;
  for (size_t i = 0; i < addresses.size(); ++i) {
    const Result<NodeAnswers> answers =
        Ask(addresses[i], options.connect, std::min(options.timeout_ms, kAnswerMs), id);
    if (!answers.ok()) {
      last = answers.status();
      continue;
    }
    NodeTrace trace = TraceOf(addresses[i], *answers);
    if (!Contains(nodes, trace.node)) nodes.push_back(std::move(trace));  // else: two addresses
    members = answers->status["members"];
    for (const Value& member : members.items) {
      const Result<Address> address = ParseAddress(member["client_address"].text);
      if (!address.ok()) continue;
      if (std::find(addresses.begin(), addresses.end(), *address) == addresses.end()) {
        addresses.push_back(*address);
      }
    }
  }
  if (nodes.empty()) return last;
  for (const Value& member : members.items) {
    const std::string& node = member["id"].text;
    if (Contains(nodes, node)) continue;
    std::fprintf(stderr, "kiwi-ctl: node %s does not answer, so its lines are missing\n",
                 (node + suffix).c_str());
  }
  for (NodeTrace& node : nodes) node.node += suffix;
  return nodes;
}

}  // namespace

Result<std::vector<NodeTrace>> CollectTrace(const ClusterClientOptions& options,
                                            const Topology& topology, const std::string& id) {
  if (!topology.sharded()) return CollectFromCluster(options, id, "");
  std::vector<NodeTrace> nodes;
  Status last;
  for (const Shard& shard : topology.shards) {
    const auto found = CollectFromCluster(OptionsFor(shard, options), id, " of " + shard.Label());
    if (found.ok()) {
      nodes.insert(nodes.end(), found->begin(), found->end());
    } else {
      last = found.status();
      std::fprintf(stderr, "kiwi-ctl: %s does not answer, so its lines are missing\n",
                   shard.Label().c_str());
    }
  }
  if (nodes.empty()) return last;
  return nodes;
}

std::string DrawTrace(const std::string& id, std::vector<NodeTrace> nodes) {
  std::erase_if(nodes, [](const NodeTrace& node) { return node.events.empty(); });
  // Clocks of two machines differ: who received the request is the first one, whatever they say.
  std::sort(nodes.begin(), nodes.end(), [](const NodeTrace& a, const NodeTrace& b) {
    return std::pair(!ReceivedRequest(a), a.events.front().unix_us) <
           std::pair(!ReceivedRequest(b), b.events.front().unix_us);
  });
  std::string text = "trace " + id + "\n";
  for (const NodeTrace& node : nodes) {
    const bool last_node = &node == &nodes.back();
    text += fmt::format("{} node {}, {}\n", last_node ? "└─" : "├─", node.node, node.address);
    int64_t before_us = node.events.front().unix_us;
    for (const TraceEvent& event : node.events) {
      const std::string time = UtcText(event.unix_us).substr(11, 15);  // without the day
      text += fmt::format("{}  {} {} {:>+10.3f} ms  {}\n", last_node ? " " : "│",
                          &event == &node.events.back() ? "└─" : "├─", time,
                          static_cast<double>(event.unix_us - before_us) / 1000, event.line);
      before_us = event.unix_us;
    }
  }
  return text;
}

}  // namespace kiwi::ctl
