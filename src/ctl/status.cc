#include "ctl/status.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <future>
#include <nlohmann/json.hpp>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/trace.h"
#include "ctl/member.h"
#include "ctl/output.h"
#include "ctl/shards/resharding.h"

namespace kiwi::ctl {

// --- one shard ---

namespace {

constexpr char kWarningsField[] = "warnings";
constexpr char kFaultField[] = "fault";
constexpr int64_t kLateMs = 5000;  // A member that is silent or lags this long counts as missing.
constexpr int64_t kMemberTimeoutMs = 3000;  // A server may delay a login by a second.

// Returns the text of a value, or a dash if it is empty or -1, which means unknown.
std::string Cell(const Value& value) {
  return value.text.empty() || value.text == "-1" ? "-" : value.text;
}

std::string Megabytes(const Value& bytes) {
  return std::to_string((bytes.number() + 500'000) / 1'000'000) + " MB";
}

// Describes the progress of a snapshot transfer. bytes_estimated is the compressed size on disk, so
// bytes_done may exceed it.
std::string DescribeSnapshot(const Value& snapshot) {
  const bool sending = snapshot["direction"].text == "sending";
  const bool exceeded = snapshot["bytes_done"].number() > snapshot["bytes_estimated"].number();
  return std::string(sending ? "sending" : "receiving") + " a snapshot " +
         (sending ? "to" : "from") + " node " + snapshot["peer"].text + ": " +
         Megabytes(snapshot["bytes_done"]) +
         (exceeded ? " so far" : " of about " + Megabytes(snapshot["bytes_estimated"]));
}

// Returns this node's own RAFT.STATUS, without looking for the leader. An error reply fails the
// call.
Result<Value> AskNodeStatus(const Address& node, const ClusterClientOptions& options,
                            int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(Value status, AskNode(node, options.connect, timeout_ms, {"RAFT.STATUS"}));
  if (status.error) return Status(StatusCode::kUnavailable, node.ToString() + ": " + status.text);
  return status;
}

bool IsReachable(const Value& member) {
  return member["connected"].text == "yes" && member["last_contact_ms"].number() < kLateMs;
}

const char* LinkCell(const Value& member) {
  if (!member.list) return "-";
  return IsReachable(member) ? "connected" : "down";
}

// Returns why the node that sent this RAFT.STATUS is not serving or has a storage error, or an
// empty string if it is healthy.
std::string NodeFault(const Value& status) {
  const std::string node = "node " + status["node_id"].text;
  if (status["state"].text != "serving") return node + " is " + status["write_fault"].text;
  const std::string& error = status["storage_error"].text;
  return error.empty() ? "" : node + " has a storage error: " + error;
}

// Asks each member for its warnings and faults, which the leader does not know, and adds them to
// the member's entry in `status`.
void AskMembers(const ClusterClientOptions& options, Value* status) {
  struct Answer {
    std::string warnings;
    std::string fault;
  };
  const Value& own = *status;
  const auto ask = [&](const Value& member) -> Answer {
    if (member["id"].text == own["node_id"].text) return {.warnings = own[kWarningsField].text};
    const Member other = ListedMember(member, own);
    if (other.address.port == 0 || !IsReachable(member)) return {};
    const Result<MemberConnection> asked =
        ConnectToMember(other, options.connect, kMemberTimeoutMs);
    if (asked.ok()) return {asked->proof[kWarningsField].text, NodeFault(asked->proof)};
    return {.warnings = "cannot fetch its warnings: " + std::string(asked.status().message())};
  };
  const auto name = std::ranges::find(status->items, "members", &Value::text);
  if (status->items.end() - name < 2) return;
  std::vector<Value>& members = name[1].items;
  std::vector<std::future<Answer>> answers;
  answers.reserve(members.size());
  for (const Value& member : members)
    answers.push_back(std::async(std::launch::async, ask, member));
  for (size_t i = 0; i < members.size(); ++i) {
    const Answer answer = answers[i].get();
    members[i].items.insert(members[i].items.end(), {{.text = kWarningsField},
                                                     {.text = answer.warnings},
                                                     {.text = kFaultField},
                                                     {.text = answer.fault}});
  }
}

// Returns a line for each snapshot transfer, storage error and member with warnings.
std::vector<std::string> DescribeConditions(const Value& status) {
  std::vector<std::string> lines;
  for (const Value& snapshot : status["snapshots"].items) {
    lines.push_back(DescribeSnapshot(snapshot));
  }
  if (const std::string& error = status["storage_error"].text; !error.empty()) {
    lines.push_back("storage error: " + error);
  }
  for (const Value& member : status["members"].items) {
    if (const std::string& warnings = member[kWarningsField].text; !warnings.empty())
      lines.push_back("warning of node " + member["id"].text + ": " + warnings);
  }
  return lines;
}

}  // namespace

std::string WriteFault(const Value& status) {
  const std::string node = "node " + status["node_id"].text;
  if (status["state"].text == "serving" && status["leader_id"].text == "0") {
    return "no leader is known to " + node +
           ": writes wait until a quorum of the members can elect one";
  }
  const std::string& fault = status["write_fault"].text;
  return fault.empty() ? "" : node + " cannot commit writes: " + fault;
}

std::vector<std::string> FindDegradations(const Value& status) {
  std::vector<std::string> reasons;
  int64_t voters = 0;
  for (const Value& member : status["members"].items) {
    const std::string node = "node " + member["id"].text;
    if (member["role"].text != "learner") ++voters;
    if (!IsReachable(member)) {
      reasons.push_back(
          fmt::format("{} is down, or cut off from node {}", node, status["node_id"].text));
    } else if (!member[kFaultField].text.empty()) {
      reasons.push_back(member[kFaultField].text);
    } else if (member["state"].text == "snapshot") {
      reasons.push_back(node + " is catching up from a snapshot");
    } else if (const int64_t lag_ms = member["lag_ms"].number(); lag_ms >= kLateMs) {
      reasons.push_back(fmt::format("{} lags by {} s", node, lag_ms / 1000));
    }
  }
  if (const int64_t wanted = status["replication_factor"].number(); voters < wanted)
    reasons.push_back(
        fmt::format("only {} nodes vote, and raft.replication-factor is {}", voters, wanted));
  return reasons;
}

std::string DescribeCluster(const Value& status) {
  const std::string leader = status["leader_id"].text;
  std::string text = "cluster " + status["cluster_id"].text + ", generation " +
                     status["generation"].text + ", term " + status["term"].text + ", " +
                     (leader == "0" ? "no leader" : "leader " + leader) + ", committed " +
                     status["commit_index"].text + "; seen by node " + status["node_id"].text +
                     "\n";
  std::vector<TableRow> rows = {
      {"node", "role", "raft", "clients", "link", "state", "match", "lag", "lag ms", "contact ms"}};
  for (const Value& member : status["members"].items) {
    rows.push_back({member["id"].text, member["role"].text, Cell(member["address"]),
                    Cell(member["client_address"]), LinkCell(member), Cell(member["state"]),
                    Cell(member["match"]), Cell(member["lag_entries"]), Cell(member["lag_ms"]),
                    Cell(member["last_contact_ms"])});
  }
  text += Table(rows);
  for (const std::string& line : DescribeConditions(status)) text += line + "\n";
  return text;
}

// --- all shards ---

namespace {

// How long to wait for a shard. This must exceed the 3 s after which ClusterClient::Status gives up
// on the leader and returns a follower's status.
constexpr int64_t kShardAnswerMs = 6000;

// Returns the node's entry in the member list of a RAFT.STATUS reply, or an empty value.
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

// Returns why the node that sent this RAFT.STATUS is not serving as part of the cluster
// `cluster_id`, or an empty string if it is.
std::string ServiceFault(const Value& raft, const std::string& cluster_id) {
  const std::string& state = raft["state"].text;
  // Version 0.9 reports an uninitialized node as "blank".
  const bool uninitialized = state == "uninitialized" || state == "blank";
  if (!uninitialized && raft["cluster_id"].text != cluster_id)
    return "another cluster answers at its address";
  return state == "serving" ? WriteFault(raft) : "it is " + state + "; see kiwi-ctl recover";
}

struct Findings {
  std::vector<std::string> outages;  // Problems that keep some writes from committing.
  std::vector<std::string> degradations;
};

// The state of all shards at one moment.
class Overview {
 public:
  // Queries all shards in parallel. An unresponsive shard delays the call by a few seconds, and
  // counts as down.
  static Overview Collect(Topology topology, const ClusterClientOptions& options, Clock* clock);

  std::string Text() const;
  Json ToJson() const;
  Findings Judge() const;

 private:
  struct Report {
    Value raft;                     // RAFT.STATUS; empty if no node has answered.
    std::string fault;              // Why the shard cannot commit writes.
    std::vector<Value> migrations;  // The shard's outgoing slot migrations that are still running.

    const char* Health() const {
      if (!fault.empty()) return "down";
      return FindDegradations(raft).empty() ? "ok" : "degraded";
    }
  };

  static Report Ask(const ClusterClientOptions& shard, const std::string& cluster_id, Clock* clock);
  // Returns the entry of SHARD HEALTH for a node, or an empty value.
  Value HealthOf(const Shard& shard, const ShardNode& node) const;
  std::string ShardTable() const;
  std::string NodeTable() const;
  std::string Activities() const;

  Topology topology_;
  std::vector<Report> reports_;  // In the order of the topology's shards.
  Value health_;
  std::string health_error_;  // Why the SHARD HEALTH scores are unavailable.
};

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
                                     .SendToLeader({"SHARD", "HEALTH"});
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
  AskMembers(shard, &report.raft);
  if ((*raft)["role"].text != "leader") {
    if (report.fault.empty()) report.fault = "its leader cannot be reached from here";
    return report;
  }
  const Result<Value> migrations =
      ClusterClient(shard, clock).SendToLeader({"CLUSTER", "GETSLOTMIGRATIONS"});
  if (migrations.ok()) report.migrations = RunningExports(*migrations);
  return report;
}

Findings Overview::Judge() const {
  std::vector<std::string> faults;
  std::vector<std::string> degradations;
  shards::SlotSet unowned = shards::SlotSet::All();
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    unowned = unowned - shard.slots;
    if (!reports_[i].fault.empty()) faults.push_back(shard.Label() + ": " + reports_[i].fault);
    for (const std::string& reason : FindDegradations(reports_[i].raft))
      degradations.push_back(shard.Label() + ": " + reason);
  }
  if (!unowned.empty()) faults.push_back("no shard owns the slots " + DescribeSlots(unowned));
  if (topology_.Find(topology_.own) == nullptr) {
    faults.push_back(
        fmt::format("shard {} was removed: name a node of another one with --node", topology_.own));
  }
  return {std::move(faults), std::move(degradations)};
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
    const bool draining = shard.draining && reports_[i].fault.empty();
    rows.push_back({std::to_string(shard.id), draining ? "draining" : reports_[i].Health(),
                    std::to_string(shard.slots.size()), std::to_string(shard.keys),
                    DescribeSize(shard.bytes), DescribeSlots(shard.slots)});
  }
  return Table(rows);
}

std::string Overview::NodeTable() const {
  std::vector<TableRow> rows = {
      {"shard", "node", "role", "raft", "clients", "link", "state", "lag", "health", "reason"}};
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    for (const ShardNode& node : shard.nodes) {
      const Value member = MemberOf(reports_[i].raft, node);
      const Value health = HealthOf(shard, node);
      rows.push_back({std::to_string(shard.id), std::to_string(node.id), Cell(member["role"]),
                      node.raft_address, node.address.ToString(), LinkCell(member),
                      Cell(member["state"]), Cell(member["lag_entries"]), Cell(health["score"]),
                      health["reason"].text});
    }
  }
  return Table(rows);
}

std::string Overview::Activities() const {
  std::string text;
  for (size_t i = 0; i < reports_.size(); ++i) {
    const std::string label = topology_.shards[i].Label();
    for (const Value& migration : reports_[i].migrations) {
      const Result<shards::SlotSet> slots = ParseSlots(migration["slot_ranges"].text);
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

Json Overview::ToJson() const {
  Json shards = Json::array();
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    Json health = Json::array();
    for (const ShardNode& node : shard.nodes) {
      if (const Value entry = HealthOf(shard, node); entry.list) health.push_back(JsonOfMap(entry));
    }
    Json migrations = Json::array();
    for (const Value& migration : reports_[i].migrations)
      migrations.push_back(JsonOfMap(migration));
    shards.push_back({{"id", shard.id},
                      {"name", shard.name},
                      {"slots", shard.slots.ToString()},
                      {"slot_count", shard.slots.size()},
                      {"draining", shard.draining},
                      {"keys", shard.keys},
                      {"bytes", shard.bytes},
                      {"state", reports_[i].Health()},
                      {"fault", reports_[i].fault},
                      {"raft", JsonOfMap(reports_[i].raft)},
                      {"health", std::move(health)},
                      {"migrations", std::move(migrations)}});
  }
  return {{"cluster_id", topology_.cluster_id},
          {"shard", topology_.own},
          {"balancing", topology_.balancing},

          {"shards", std::move(shards)}};
}

// Returns the topology reported by the first of `nodes` that answers. If none answers, warns that
// the output may cover only one shard, and returns a topology without shards.
Topology TopologyOrWarning(const std::vector<Address>& nodes, const ClusterClientOptions& options) {
  Status last;
  for (const Address& node : nodes) {
    Result<Topology> topology = PeekTopology(node, options);
    if (topology.ok()) return std::move(*topology);
    last = topology.status();
  }
  PrintNote("other shards, if any, are not shown: " + std::string(last.message()));
  return {};
}

// Checks the node given with --node, and adds any fault to `findings`. The leader's status is not
// enough, because it may not list that node, for example after its removal.
void JudgeNamedNode(const ClusterClientOptions& options, Findings* findings) {
  if (options.nodes.size() != 1) return;
  const Result<Value> own =
      AskNodeStatus(options.nodes.front(), options, std::min(options.timeout_ms, kMemberTimeoutMs));
  if (!own.ok() || (*own)["state"].text == "serving") return;
  const std::string fault = NodeFault(*own);
  if (std::ranges::count(findings->degradations, fault) == 0 &&
      std::ranges::count(findings->outages, WriteFault(*own)) == 0)
    findings->degradations.push_back(fault);
}

// Prints the health and its reasons, and returns the exit code.
int Conclude(const Findings& findings) {
  std::vector<std::string> faults = findings.outages;
  faults.insert(faults.end(), findings.degradations.begin(), findings.degradations.end());
  const bool down = !findings.outages.empty();
  const char* const health = down ? "down" : faults.empty() ? "healthy" : "degraded";
  Print(fmt::format("the cluster is {}\n", health), {{"health", health}, {"faults", faults}});
  for (const std::string& fault : faults) PrintNote(fault);
  return down ? kExitFailed : faults.empty() ? 0 : kExitDegraded;
}

}  // namespace

std::string DescribeShards(Topology topology, const ClusterClientOptions& options, Clock* clock) {
  return Overview::Collect(std::move(topology), options, clock).Text();
}

int ShowStatus(const ClusterClientOptions& options, bool local, Clock* clock) {
  Result<Value> status = ClusterClient(options, clock).Status(/*any=*/true);
  if (status.status().code() == StatusCode::kInvalidArgument) return ExitCode(status.status());
  if (!status.ok()) {
    Report({{"health", "down"}});
    return ExitCode(
        status.status().WithContext("the cluster is down, or cannot be reached from here"));
  }
  // Ask the leader for the topology first, because another node's view may be stale, or empty while
  // it is loading.
  std::vector<Address> nodes = options.nodes;
  const Result<Address> leader = ParseAddress((*status)["leader_address"].text);
  if (leader.ok() && (*status)["role"].text == "leader") nodes.insert(nodes.begin(), *leader);
  Topology topology = local ? Topology() : TopologyOrWarning(nodes, options);

  Findings findings;
  if (topology.sharded()) {
    const Overview overview = Overview::Collect(std::move(topology), options, clock);
    Print(overview.Text(), overview.ToJson());
    findings = overview.Judge();
  } else {
    AskMembers(options, &*status);
    Print(DescribeCluster(*status), JsonOfMap(*status));
    findings.degradations = FindDegradations(*status);
    if (std::string fault = WriteFault(*status); !fault.empty()) {
      findings.outages.push_back(std::move(fault));
    } else if (!local && (*status)["sharded"].text == "yes") {
      return Fail(
          "this is only one shard, so the cluster's health is unknown; use --local to check only "
          "this shard");
    }
  }
  JudgeNamedNode(options, &findings);
  return Conclude(findings);
}

// --- traces ---

namespace {

constexpr int64_t kTraceAnswerMs = 2000;
constexpr char kTraceMissing[] = " does not answer, so its lines are missing";

struct NodeTrace {
  std::string name;  // The node id, followed by its shard in a sharded cluster.
  Address address;
  std::vector<Value> lines;  // The reply to RAFT.TRACE.
};

// Fetches the trace from the given nodes and from all members that they list. Appends `suffix` to
// each node's name.
Result<std::vector<NodeTrace>> CollectTraces(const ClusterClientOptions& options,
                                             const std::string& id, const std::string& suffix) {
  const int64_t timeout_ms = std::min(options.timeout_ms, kTraceAnswerMs);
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
    // Add each node only once, even if it is reached at two addresses.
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

// Formats one node's branch of the trace tree. Each line shows its time, and the delay since the
// line before it.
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

Status ShowTrace(const ClusterClientOptions& options, const std::string& id) {
  const Topology topology = TopologyOrWarning(options.nodes, options);
  KIWI_ASSIGN_OR_RETURN(std::vector<NodeTrace> nodes,
                        topology.sharded() ? CollectTracesOfShards(options, topology, id)
                                           : CollectTraces(options, id, ""));
  std::erase_if(nodes, [](const NodeTrace& node) { return node.lines.empty(); });
  if (nodes.empty()) {
    return Status(StatusCode::kNotFound,
                  "no node has log lines for the trace id " + id +
                      ": clients set an id with CLIENT TRACE, and nodes keep the last 8192 lines");
  }
  // Sort the node that received the request first, regardless of its timestamps, because clocks
  // differ between machines.
  std::ranges::sort(nodes, {}, [](const NodeTrace& node) {
    const auto received = [](const Value& line) {
      return line["line"].text.starts_with(kTraceStart);
    };
    return std::pair(std::ranges::none_of(node.lines, received),
                     node.lines.front()["unix_us"].number());
  });
  std::string text = "trace " + id + "\n";
  for (const NodeTrace& node : nodes) {
    text += DrawBranch(node, &node == &nodes.back());
    Json lines = Json::array();
    for (const Value& line : node.lines) lines.push_back(JsonOfMap(line));
    Report(Listed("nodes",
                  {{"node", node.name}, {"address", node.address.ToString()}, {"lines", lines}}));
  }
  Print(text, {{"trace", id}});
  return {};
}

}  // namespace kiwi::ctl
