#include "ctl/status.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <future>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>
#include <vector>

#include "backup/target.h"
#include "base/log.h"
#include "base/runtime/runtime.h"
#include "base/trace.h"
#include "ctl/findings.h"
#include "ctl/member.h"
#include "ctl/output.h"
#include "ctl/shards/resharding.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- one shard ---

namespace {

constexpr int64_t kMemberTimeoutMs = 3000;  // A server may delay a login by a second.
// A member that its peers do not reach is usually down, but it may also be fenced or cut off.
constexpr int64_t kUnreachedTimeoutMs = 500;

// Returns the text of a value, or a dash if it is empty or -1, which means unknown.
std::string Cell(const Value& value) {
  return value.text.empty() || value.text == "-1" ? "-" : value.text;
}

std::string Megabytes(const Value& bytes) {
  return std::to_string((bytes.number() + 500'000) / 1'000'000) + " MB";
}

// Describes the progress of a snapshot transfer. bytes_estimated is the compressed size on disk, so
// bytes_done may exceed it.
std::string DescribeSnapshot(const Value& status, const Value& snapshot) {
  const bool sending = snapshot["direction"].text == "sending";
  const bool exceeded = snapshot["bytes_done"].number() > snapshot["bytes_estimated"].number();
  return std::string(sending ? "sending" : "receiving") + " a snapshot " +
         (sending ? "to" : "from") + " node " + MemberLabel(status, snapshot["peer"]) + ": " +
         Megabytes(snapshot["bytes_done"]) +
         (exceeded ? " so far" : " of about " + Megabytes(snapshot["bytes_estimated"]));
}

// Describes the transfers in a reply to RAFT.STATUS, each after a semicolon.
std::string ListSnapshots(const Value& status) {
  std::string text;
  for (const Value& snapshot : status["snapshots"].items)
    text += "; node " + MemberLabel(status, status["node_id"]) + " is " +
            DescribeSnapshot(status, snapshot);
  return text;
}

// Returns this node's own RAFT.STATUS, without looking for the leader. An error reply fails the
// call.
Result<Value> AskNodeStatus(const Address& node, const ClusterClientOptions& options,
                            int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(Value status, AskNode(node, options.connect, timeout_ms, {"RAFT.STATUS"}));
  if (status.error) return Status(StatusCode::kUnavailable, node.ToString() + ": " + status.text);
  return status;
}

const char* LinkCell(const Value& member) {
  if (!member.list) return "-";
  return IsReachable(member) ? "connected" : "down";
}

// The replies to RAFT.STATUS of one Raft group.
struct GroupStatus {
  Value status;  // The leader's reply, or else another member's. Empty if no node answers.
  std::map<std::string, Value> members;  // The other nodes' replies, by node id.
  std::vector<Finding> findings;         // The problems that only kiwi-ctl can see.

  void AddTo(const std::string& shard, Findings* all) const {
    for (Finding finding : findings) {
      finding.shard = shard;
      all->Add(std::move(finding));
    }
    if (status.list) all->AddGroup(shard, status, members);
  }
  // Returns the node's own reply, or null if it has not answered.
  const Value* ReplyOf(const std::string& id) const {
    if (status.list && id == status["node_id"].text) return &status;
    const auto asked = members.find(id);
    return asked != members.end() ? &asked->second : nullptr;
  }
  // Prefers the member's own figure to the leader's, which may be half a second old.
  std::string AppliedCell(const Value& member) const {
    const Value* const own = ReplyOf(member["id"].text);
    return Cell(own != nullptr ? (*own)["applied_index"] : member["applied"]);
  }
  // Returns "healthy", or else the severity and the name of the node's worst condition.
  std::string VerdictOn(uint64_t id) const {
    const Value* const own = ReplyOf(std::to_string(id));
    if (own == nullptr) return "no answer";
    const std::vector<Finding> conditions = ConditionsOf(*own);
    if (conditions.empty() || conditions.front().severity == health::Severity::kWarning)
      return "healthy";
    return fmt::format("{}: {}", NameOf(conditions.front().severity), conditions.front().name);
  }
};

// Reports a member that has not answered kiwi-ctl. If its peers know of no problem, only its client
// address is out of reach from here.
Finding NotAsked(const Value& member, const Status& failure) {
  Finding finding{.name = "not-asked",
                  .message = "cannot fetch its conditions: " + std::string(failure.message()),
                  .remedy = "use a machine that can reach the client addresses of all members",
                  .nodes = {member["id"].text}};
  const std::string& known = member["conditions"].text;
  if (known.empty() && !HasFallenSilent(member)) return finding;
  finding.severity = health::Severity::kDegraded;
  finding.message += HasFallenSilent(member) ? "; its peers do not hear from it either"
                                             : "; it reports to its peers: " + known;
  finding.remedy = "see the node's /health, or its log";
  return finding;
}

// Asks the other members that `status` lists, because each node knows only its own conditions.
GroupStatus AskMembers(const ClusterClientOptions& options, Value status, Clock* clock) {
  GroupStatus group{.status = std::move(status)};
  std::map<std::string, std::future<Result<MemberConnection>>> answers;
  std::set<std::string> unreached;
  for (const Value& member : group.status["members"].items) {
    const Member other = ListedMember(member, group.status);
    if (member["id"].text == group.status["node_id"].text || other.address.port == 0) continue;
    if (!IsReachable(member)) unreached.insert(member["id"].text);
    answers[member["id"].text] =
        std::async(std::launch::async, ConnectToMember, other, options.connect,
                   IsReachable(member) ? kMemberTimeoutMs : kUnreachedTimeoutMs);
  }
  std::map<std::string, Status> failures;
  for (auto& [id, answer] : answers) {
    if (Result<MemberConnection> asked = answer.get(); asked.ok()) {
      group.members[id] = std::move(asked->proof);
    } else if (!unreached.contains(id)) {
      failures[id] = asked.status();
    }
  }
  if (failures.empty()) return group;

  // Fall back on what the peers hear from those members. An attempt may have taken seconds, so ask
  // again first.
  if (Result<Value> again = ClusterClient(options, clock).Status(/*any=*/true);
      again.ok() && (*again)["node_id"].text == group.status["node_id"].text) {
    group.status = std::move(*again);
  }
  for (const Value& member : group.status["members"].items) {
    if (const auto failure = failures.find(member["id"].text); failure != failures.end())
      group.findings.push_back(NotAsked(member, failure->second));
  }
  return group;
}

// Also asks the node given with --node, which the leader may not list, for example after its
// removal.
void AskNamedNode(const ClusterClientOptions& options, GroupStatus* group) {
  if (options.nodes.size() != 1) return;
  Result<Value> own =
      AskNodeStatus(options.nodes.front(), options, std::min(options.timeout_ms, kMemberTimeoutMs));
  if (own.ok()) group->members.try_emplace((*own)["node_id"].text, std::move(*own));
}

Finding Outage(std::string name, std::string message, std::string remedy) {
  return {std::move(name), health::Severity::kUnavailable, std::move(message), std::move(remedy)};
}

// A node reports no condition during an election. But `status` has waited for a leader already, so
// the lack of one is an outage. If the leader only cannot be reached from here, the follower that
// has answered stands in for it, because its conditions cover the leader's writes.
void CheckLeaderKnown(GroupStatus* group) {
  if (group->status["leader_id"].text != "0" || !WriteFault(group->status).empty()) return;
  group->findings.push_back(Outage("no-leader", "no leader is known", "run kiwi-ctl status again"));
}

// Returns a line for the last backup and one for the archive, if they exist, each after `label`.
std::string DescribeBackups(const std::string& label, const Value& status) {
  const auto when = [&status](std::string_view field) {
    return backup::FormatUtc(status[field].number());
  };
  std::string text;
  if (status["backup_unix_ms"].number() != 0) {
    const std::string& path = status["backup_location"].text;
    // The backup may be on another machine, so its absence is no condition.
    const bool missing =
        path != status["archive_location"].text && path.starts_with('/') && !storage::Exists(path);
    text += fmt::format("{}last backup: {}, in {}{}\n", label, when("backup_unix_ms"), path,
                        missing ? ", which is missing on this machine" : "");
  }
  if (status["archive_location"].text.empty()) return text;
  return text + fmt::format("{}archive: {} restores {}; {}\n", label,
                            status["archive_location"].text,
                            status["archive_restores_until_unix_ms"].number() == 0
                                ? "no moment for certain"
                                : "all writes until " + when("archive_restores_until_unix_ms"),
                            status["archive_verified_unix_ms"].number() == 0
                                ? "not verified"
                                : "verified until " + when("archive_verified_unix_ms"));
}

// Returns a line with the lag of each standby, after `label`. Only a leader that the standby has
// answered knows it.
std::string DescribeStandbys(const std::string& label, const Value& status) {
  std::string text;
  for (const Value& member : status["members"].items) {
    if (member["standby"].text != "yes" || member["role"].text != "learner") continue;
    const double lag_s = static_cast<double>(member["lag_ms"].number()) / 1000;
    text += fmt::format("{}standby: node {} {}\n", label, MemberLabel(status, member["id"]),
                        member["match"].number() <= 0 ? "has an unknown lag"
                                                      : fmt::format("lags by {:.1f} s", lag_s));
  }
  return text;
}

std::string DescribeGroup(const GroupStatus& group) {
  const Value& status = group.status;
  const std::string leader = status["leader_id"].text == "0"
                                 ? "no leader"
                                 : "leader " + MemberLabel(status, status["leader_id"]);
  std::string text = "cluster " + status["cluster_id"].text + ", generation " +
                     status["generation"].text + ", term " + status["term"].text + ", " + leader +
                     ", committed " + status["commit_index"].text + "; seen by node " +
                     MemberLabel(status, status["node_id"]) + "\n";
  std::vector<TableRow> rows = {{"node", "role", "raft", "clients", "link", "state", "match",
                                 "applied", "lag", "lag ms", "contact ms"}};
  for (const Value& member : status["members"].items) {
    rows.push_back({member["id"].text, member["role"].text, Cell(member["address"]),
                    Cell(member["client_address"]), LinkCell(member), Cell(member["state"]),
                    Cell(member["match"]), group.AppliedCell(member), Cell(member["lag_entries"]),
                    Cell(member["lag_ms"]), Cell(member["last_contact_ms"])});
  }
  text += Table(rows);
  for (const Value& snapshot : status["snapshots"].items)
    text += DescribeSnapshot(status, snapshot) + "\n";
  return text + DescribeStandbys("", status) + DescribeBackups("", status);
}

}  // namespace

std::string WriteFault(const Value& status) {
  const std::vector<Finding> conditions = ConditionsOf(status);
  if (conditions.empty() || conditions.front().severity != health::Severity::kUnavailable)
    return {};
  const Finding& first = conditions.front();
  return fmt::format("node {} cannot commit writes: {}: {}", MemberLabel(status, status["node_id"]),
                     first.name, first.message);
}

std::string DescribeCluster(const Value& status) { return DescribeGroup({.status = status}); }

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

// The state of all shards at one moment.
class Overview {
 public:
  // Queries all shards in parallel. An unresponsive shard delays the call by a few seconds, and
  // counts as down.
  static Overview Collect(Topology topology, const ClusterClientOptions& options, Clock* clock);

  std::string Text() const;
  Json ToJson() const;
  Findings Judge() const;
  std::string Snapshots() const;
  // Calls AskNamedNode for the shard that has reported the topology.
  void AddNamedNode(const ClusterClientOptions& options);

 private:
  struct Report {
    GroupStatus group;
    std::vector<Value> migrations;  // The shard's outgoing slot migrations that are still running.

    std::string_view Health() const {
      Findings findings;
      group.AddTo("", &findings);
      return findings.exit_code() == 0 ? "ok" : findings.verdict();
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

  if (overview.reports_.front().group.status["role"].text == "leader") {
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
  if (!raft.ok()) {
    return {.group = {.findings = {Outage("unreachable", std::string(raft.status().message()),
                                          "start its members, or repair the network to them")}}};
  }
  // An uninitialized node belongs to no cluster, and its own condition says what to do.
  if (const std::string& id = (*raft)["cluster_id"].text; id != cluster_id && id != "0") {
    return {.group = {.findings = {Outage("wrong-cluster", "another cluster answers at its address",
                                          "stop that node, and start the shard's own members")}}};
  }
  Report report{.group = AskMembers(shard, *raft, clock)};
  CheckLeaderKnown(&report.group);
  if ((*raft)["role"].text != "leader") return report;
  const Result<Value> migrations =
      ClusterClient(shard, clock).SendToLeader({"CLUSTER", "GETSLOTMIGRATIONS"});
  if (migrations.ok()) report.migrations = RunningExports(*migrations);
  return report;
}

void Overview::AddNamedNode(const ClusterClientOptions& options) {
  const auto own = std::ranges::find(topology_.shards, topology_.own, &Shard::id);
  if (own != topology_.shards.end())
    AskNamedNode(options, &reports_[static_cast<size_t>(own - topology_.shards.begin())].group);
}

Findings Overview::Judge() const {
  Findings findings;
  shards::SlotSet unowned = shards::SlotSet::All();
  for (size_t i = 0; i < reports_.size(); ++i) {
    unowned = unowned - topology_.shards[i].slots;
    reports_[i].group.AddTo(topology_.shards[i].Label(), &findings);
  }
  if (!unowned.empty()) {
    findings.Add(Outage("slots-unowned", "no shard owns the slots " + DescribeSlots(unowned),
                        "if this lasts, run kiwi-ctl recover to see the options"));
  }
  if (topology_.Find(topology_.own) == nullptr) {
    findings.Add(Outage("shard-removed", fmt::format("shard {} was removed", topology_.own),
                        "name a node of another shard with --node"));
  }
  return findings;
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
    const bool draining = shard.draining && reports_[i].Health() == "ok";
    rows.push_back({std::to_string(shard.id),
                    std::string(draining ? "draining" : reports_[i].Health()),
                    std::to_string(shard.slots.size()), std::to_string(shard.keys),
                    DescribeSize(shard.bytes), DescribeSlots(shard.slots)});
  }
  return Table(rows);
}

std::string Overview::NodeTable() const {
  std::vector<TableRow> rows = {{"shard", "node", "role", "raft", "clients", "link", "state",
                                 "applied", "lag", "score", "health"}};
  for (size_t i = 0; i < reports_.size(); ++i) {
    const Shard& shard = topology_.shards[i];
    for (const ShardNode& node : shard.nodes) {
      const Value member = MemberOf(reports_[i].group.status, node);
      const Value health = HealthOf(shard, node);
      rows.push_back({std::to_string(shard.id), std::to_string(node.id), Cell(member["role"]),
                      node.raft_address, node.address.ToString(), LinkCell(member),
                      Cell(member["state"]), reports_[i].group.AppliedCell(member),
                      Cell(member["lag_entries"]), Cell(health["score"]),
                      reports_[i].group.VerdictOn(node.id)});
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
    for (const Value& snapshot : reports_[i].group.status["snapshots"].items)
      text += fmt::format("{}: {}\n", label, DescribeSnapshot(reports_[i].group.status, snapshot));
    text += DescribeStandbys(label + ": ", reports_[i].group.status);
    text += DescribeBackups(label + ": ", reports_[i].group.status);
  }
  if (!health_error_.empty()) text += "no health scores: " + health_error_ + "\n";
  return text;
}

std::string Overview::Snapshots() const {
  std::string text;
  for (const Report& report : reports_) text += ListSnapshots(report.group.status);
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
      const Value entry = HealthOf(shard, node);
      if (!entry.list) continue;
      health.push_back(JsonOfMap(entry));
      health.back()["reason"] = reports_[i].group.VerdictOn(node.id);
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
                      {"raft", JsonOfMap(reports_[i].group.status)},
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

// Everything that `status` prints.
struct Survey {
  std::string text;
  Json fields;
  Findings findings;
  std::string snapshots;  // The transfers in progress, as a suffix for one line.
};

Result<Survey> TakeSurvey(const ClusterClientOptions& options, bool local, Clock* clock) {
  Result<Value> status = ClusterClient(options, clock).Status(/*any=*/true);
  if (status.status().code() == StatusCode::kInvalidArgument) return status.status();
  if (!status.ok())
    return status.status().WithContext("the cluster is down, or cannot be reached from here");
  // Ask the leader for the topology first, because another node's view may be stale, or empty while
  // it is loading.
  std::vector<Address> nodes = options.nodes;
  const Result<Address> leader = ParseAddress((*status)["leader_address"].text);
  if (leader.ok() && (*status)["role"].text == "leader") nodes.insert(nodes.begin(), *leader);
  Topology topology = local ? Topology() : TopologyOrWarning(nodes, options);
  if (topology.sharded()) {
    Overview overview = Overview::Collect(std::move(topology), options, clock);
    overview.AddNamedNode(options);
    return Survey{overview.Text(), overview.ToJson(), overview.Judge(), overview.Snapshots()};
  }

  GroupStatus group = AskMembers(options, std::move(*status), clock);
  AskNamedNode(options, &group);
  CheckLeaderKnown(&group);
  if (!local && group.status["sharded"].text == "yes" && WriteFault(group.status).empty()) {
    group.findings.push_back(Outage("shards-unknown",
                                    "this is only one shard, so the cluster's health is unknown",
                                    "use --local to check only this shard"));
  }
  Survey survey{.text = DescribeGroup(group),
                .fields = JsonOfMap(group.status),
                .snapshots = ListSnapshots(group.status)};
  group.AddTo("", &survey.findings);
  return survey;
}

std::string Unsettled(const Result<Survey>& survey, std::map<std::string, int64_t>* commits) {
  return survey.ok() ? survey->findings.Unsettled(commits) : std::string(survey.status().message());
}

// Prints the survey, and returns its exit code.
int Conclude(Result<Survey>& survey, Clock* clock) {
  if (!survey.ok()) {
    if (survey.status().code() != StatusCode::kInvalidArgument) Report({{"health", "down"}});
    return ExitCode(survey.status());
  }
  survey->findings.CompareOptions();
  const Findings& findings = survey->findings;
  survey->fields["health"] = findings.verdict();
  survey->fields["conditions"] = findings.ToJson();
  Print(fmt::format("{}{}the cluster is {}\n", survey->text, findings.Text(clock->WallMs()),
                    findings.verdict()),
        survey->fields);
  return findings.exit_code();
}

}  // namespace

std::string DescribeShards(Topology topology, const ClusterClientOptions& options, Clock* clock) {
  return Overview::Collect(std::move(topology), options, clock).Text();
}

int ShowStatus(const ClusterClientOptions& options, bool local, Clock* clock) {
  Result<Survey> survey = TakeSurvey(options, local, clock);
  return Conclude(survey, clock);
}

std::string WhyUnsettled(const ClusterClientOptions& options,
                         std::map<std::string, int64_t>* commits, Clock* clock) {
  return Unsettled(TakeSurvey(options, /*local=*/true, clock), commits);
}

int AwaitSettled(const ClusterClientOptions& options, bool local, std::optional<int64_t> limit_ms,
                 Clock* clock) {
  constexpr std::chrono::milliseconds kPause{200};
  constexpr int64_t kNoteIntervalMs = 5000;
  const int64_t began_ms = clock->MonotonicNs() / 1'000'000;
  int64_t next_note_ms = 1000;
  std::map<std::string, int64_t> commits;
  for (;; runtime::Pause(kPause)) {
    Result<Survey> survey = TakeSurvey(options, local, clock);
    if (survey.status().code() == StatusCode::kInvalidArgument) return Conclude(survey, clock);
    const std::string reason = Unsettled(survey, &commits);
    const int64_t waited_ms = clock->MonotonicNs() / 1'000'000 - began_ms;
    if (reason.empty() || (limit_ms && waited_ms >= *limit_ms)) {
      Conclude(survey, clock);
      return reason.empty() ? 0 : Fail("the time is up while waiting for " + reason);
    }
    if (waited_ms < next_note_ms) continue;
    PrintNote("waiting for " + reason + (survey.ok() ? survey->snapshots : ""));
    next_note_ms = waited_ms + kNoteIntervalMs;
  }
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
  Value listing;  // The last reply to RAFT.STATUS.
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
    listing = *status;
    AddMemberAddresses(*status, &addresses);
  }
  if (nodes.empty()) return last;
  for (const Value& member : listing["members"].items) {
    if (is_missing(member["id"]))
      PrintNote("node " + MemberLabel(listing, member["id"]) + suffix + kTraceMissing);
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

Subcommand StatusSubcommand() {
  struct Values {
    bool wait = false;
    bool local = false;
  };
  const auto v = std::make_shared<Values>();
  return {
      .name = "status",
      .description = "Show the members, their conditions, and whether the cluster is healthy",
      .flags =
          {
              Switch("--wait", &v->wait, "Wait until every member serves and has applied the log"),
              Switch("--local", &v->local, "Report only on the shard of --node"),
          },
      .footer =
          "Exit codes: 0 healthy, 3 degraded, 1 down (some writes cannot commit) or unreachable.\n"
          "With --wait: 0 once every member serves, 1 if --timeout is given and has passed.",
      .run =
          [v](const Globals& globals) {
            if (!v->wait) return ShowStatus(globals.cluster, v->local, &SystemClock());
            return AwaitSettled(globals.cluster, v->local, globals.wait_limit_ms, &SystemClock());
          },
  };
}

Subcommand TraceSubcommand() {
  const auto id = std::make_shared<std::string>();
  return {
      .name = "trace",
      .description = "Show the steps of traced requests on all nodes",
      .flags = {Argument("id", id.get(), "The id that a client set with CLIENT TRACE").Required()},
      .run = [id](const Globals& globals) { return ExitCode(ShowTrace(globals.cluster, *id)); },
  };
}

}  // namespace kiwi::ctl
