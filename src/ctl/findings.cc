#include "ctl/findings.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <functional>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <utility>

#include "base/display.h"
#include "config/table.h"
#include "ctl/member.h"

namespace kiwi::ctl {
namespace {

using client::Value;
using health::Severity;

Severity SeverityNamed(const std::string& name) {
  for (const Severity severity : {Severity::kWarning, Severity::kUnavailable}) {
    if (name == NameOf(severity)) return severity;
  }
  return Severity::kDegraded;
}

// Returns why a member keeps a rolling restart from continuing, or an empty string. `own` is its
// reply to RAFT.STATUS. If that is null, the leader's `entry` for the member must do.
std::string ProblemOf(const Value& entry, const Value* own) {
  if (!IsReachable(entry)) return "it is down, or cut off from the leader";
  if (own == nullptr) {
    return health::If(entry["ready"].text != "yes" || HasFallenSilent(entry),
                      "it does not answer, and is not known to be ready");
  }
  const std::vector<Finding> conditions = ConditionsOf(*own);
  if (!conditions.empty() && conditions.front().severity == Severity::kUnavailable)
    return conditions.front().message;
  if ((*own)["restartable"].text == "no") return "it would fail to start again; see its conditions";
  return health::If((*own)["ready"].text == "no",
                    "it does not count toward the quorum yet, or lacks a search index");
}

// Returns true if clients can write through the node, provided that its leader commits.
bool PassesWritesOn(const Value& status) {
  const auto refuses = [](const Finding& finding) {
    return finding.severity == Severity::kUnavailable || finding.name == "read-only";
  };
  return status["forwards_writes"].text == "yes" &&
         std::ranges::none_of(ConditionsOf(status), refuses);
}

// Returns the option's value according to the list in RAFT.STATUS.
std::string ListedValue(const Value& options, size_t option) {
  for (const Value& entry : options.items) {
    if (entry["name"].text == config::Options()[option].shown_name()) return entry["value"].text;
  }
  return config::DefaultValues()[option].text;
}

Finding DifferingOption(const config::OptionSpec& row,
                        const std::map<std::string, std::vector<NodeName>>& nodes_by_value) {
  std::vector<std::string> parts;
  parts.reserve(nodes_by_value.size());
  for (const auto& [value, nodes] : nodes_by_value)
    parts.push_back(QuoteText(value) + " on " + DescribeNodes(nodes));
  return {.name = "options-differ",
          .message = fmt::format("{} is {}", row.shown_name(), fmt::join(parts, "; ")),
          .remedy = row.Has(config::kMutable)
                        ? fmt::format("unless you mean that, run kiwi-ctl config set {} VALUE, "
                                      "and correct the configuration files",
                                      row.shown_name())
                        : "unless you mean that, correct the configuration of the nodes, and "
                          "restart them one at a time"};
}

}  // namespace

bool IsReachable(const Value& member) {
  return member["connected"].text == "yes" && member["last_contact_ms"].number() < health::kLateMs;
}

bool HasFallenSilent(const Value& member) {
  constexpr int64_t kSilenceMsMax = 2000;  // A running member sends something twice a second.
  return member["last_contact_ms"].number() >= kSilenceMsMax;
}

std::vector<Finding> ConditionsOf(const Value& status) {
  std::vector<Finding> found;
  for (const Value& each : status["conditions"].items) {
    found.push_back({each["name"].text, SeverityNamed(each["severity"].text), each["message"].text,
                     each["remedy"].text, each["since_unix_ms"].number()});
  }
  return found;
}

std::string Findings::PlaceOf(const std::string& shard,
                              const std::vector<std::string>& nodes) const {
  if (nodes.empty()) return shard;
  std::vector<NodeName> names;
  names.reserve(nodes.size());
  for (const std::string& node : nodes) {
    const auto label = labels_.find({shard, node});
    names.push_back({label != labels_.end() ? label->second : node, shard});
  }
  return DescribeNodes(names);
}

void Findings::AddGroup(const std::string& shard, const Value& status,
                        const std::map<std::string, Value>& members) {
  std::map<std::string, const Value*> nodes = {{status["node_id"].text, &status}};
  for (const auto& [id, own] : members) nodes.emplace(id, &own);
  for (const auto& [id, own] : nodes) labels_[{shard, id}] = MemberLabel(*own, (*own)["node_id"]);
  for (const Value& entry : status["members"].items)
    labels_[{shard, entry["id"].text}] = MemberLabel(status, entry["id"]);
  const bool any_passes =
      std::ranges::any_of(nodes, [](const auto& node) { return PassesWritesOn(*node.second); });
  for (const auto& [id, own] : nodes) {
    if ((*own)["options"].list)
      options_.emplace_back(NodeName{labels_[{shard, id}], shard}, (*own)["options"]);
    // If the leader stops next, the others must already be connected to each other.
    for (const Value& other : (*own)["members"].items) {
      if (!IsReachable(other) || other["ready"].text == "no") {
        unseen_ = PlaceOf(shard, {id}) + ": it does not see node " +
                  MemberLabel(*own, other["id"]) + " as ready";
      }
    }
    for (Finding& finding : ConditionsOf(*own)) {
      // min-replicas-to-write applies only to a node's own clients.
      const bool stops_all = own == &status && !(finding.name == "too-few-replicas" && any_passes);
      if (stops_all && finding.severity == Severity::kUnavailable && outage_.empty())
        outage_ = PlaceOf(shard, {id}) + ": " + finding.message;
      // These last until the node's next health check, even if it lists the member as ready.
      if (unseen_.empty() && (finding.name == "member-down" || finding.name == "member-behind"))
        unseen_ = PlaceOf(shard, {id}) + ": " + finding.message;
      finding.shard = shard;
      finding.nodes = {id};
      Merge(std::move(finding));
    }
  }
  for (const Value& entry : status["members"].items) {
    const auto asked = nodes.find(entry["id"].text);
    const Value* const own = asked != nodes.end() ? asked->second : nullptr;
    members_.push_back(
        {.shard = shard,
         .node = entry["id"].text,
         .applied = (own != nullptr ? (*own)["applied_index"] : entry["applied"]).number(),
         .commit = status["commit_index"].number(),
         .problem = ProblemOf(entry, own)});
  }
}

void Findings::Add(Finding finding) {
  if (finding.severity == Severity::kUnavailable && outage_.empty())
    outage_ = (finding.shard.empty() ? "" : finding.shard + ": ") + finding.message;
  Merge(std::move(finding));
}

void Findings::CompareOptions() {
  std::set<size_t> chosen;  // Defaults alone may differ, because some follow from the machine.
  for (const auto& [node, options] : options_) {
    for (const Value& entry : options.items) {
      const std::optional<size_t> option = config::FindOption(entry["name"].text);
      if (option && entry["derived"].text != "yes") chosen.insert(*option);
    }
  }
  for (const size_t option : chosen) {
    std::map<std::string, std::vector<NodeName>> nodes_by_value;
    for (const auto& [node, options] : options_)
      nodes_by_value[ListedValue(options, option)].push_back(node);
    if (nodes_by_value.size() > 1) Add(DifferingOption(config::Options()[option], nodes_by_value));
  }
}

void Findings::Merge(Finding finding) {
  const auto same = std::ranges::find_if(findings_, [&finding](const Finding& other) {
    return other.name == finding.name && other.message == finding.message &&
           other.shard == finding.shard;
  });
  if (same == findings_.end()) {
    const auto milder =
        std::ranges::upper_bound(findings_, finding.severity, std::greater(), &Finding::severity);
    findings_.insert(milder, std::move(finding));
    return;
  }
  same->nodes.insert(same->nodes.end(), finding.nodes.begin(), finding.nodes.end());
  same->since_unix_ms = std::min(same->since_unix_ms, finding.since_unix_ms);
}

int Findings::exit_code() const {
  if (!outage_.empty()) return kExitFailed;
  return findings_.empty() || findings_.front().severity == Severity::kWarning ? 0 : kExitDegraded;
}

const char* Findings::verdict() const {
  const int code = exit_code();
  return code == kExitFailed ? "down" : code == kExitDegraded ? "degraded" : "healthy";
}

std::string Findings::Unsettled(std::map<std::string, int64_t>* commits) const {
  if (!outage_.empty()) return outage_;
  for (const Progress& member : members_) {
    if (!member.problem.empty())
      return PlaceOf(member.shard, {member.node}) + ": " + member.problem;
  }
  for (const Progress& member : members_) {
    // Under load no member is ever at the latest commit, so the goal stays where it first was.
    int64_t& goal = commits->try_emplace(member.shard, member.commit).first->second;
    goal = std::min(goal, member.commit);
    const std::string node = PlaceOf(member.shard, {member.node});
    if (member.applied < goal)
      return fmt::format("{}: it has {} entries left to apply", node, goal - member.applied);
  }
  return unseen_;
}

std::string Findings::Text(int64_t now_unix_ms) const {
  std::string text;
  for (const Finding& finding : findings_) {
    const std::string place = PlaceOf(finding.shard, finding.nodes);
    const int64_t age_s = std::max<int64_t>(0, now_unix_ms - finding.since_unix_ms) / 1000;
    text += fmt::format("{}: {}{}{}: {}\n  remedy: {}\n", NameOf(finding.severity), finding.name,
                        place.empty() ? "" : " on " + place,
                        finding.since_unix_ms == 0 ? "" : " for " + DescribeAge(age_s),
                        EscapeText(finding.message), EscapeText(finding.remedy));
  }
  return text;
}

Json Findings::ToJson() const {
  Json list = Json::array();
  for (const Finding& finding : findings_) {
    list.push_back({{"name", finding.name},
                    {"severity", NameOf(finding.severity)},
                    {"shard", finding.shard},
                    {"nodes", finding.nodes},
                    {"since_unix_ms", finding.since_unix_ms},
                    {"message", finding.message},
                    {"remedy", finding.remedy}});
  }
  return list;
}

}  // namespace kiwi::ctl
