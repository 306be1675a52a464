#include "ctl/findings.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <map>
#include <string>
#include <utility>
#include <vector>

namespace kiwi::ctl {
namespace {

using client::Value;
using ::testing::HasSubstr;

Value MapOf(const std::vector<std::string>& words) {
  Value map{.list = true};
  for (const std::string& word : words) map.items.push_back({.text = word});
  return map;
}

Value With(Value map, const std::string& name, std::vector<Value> list) {
  map.items.push_back({.text = name});
  map.items.push_back({.list = true, .items = std::move(list)});
  return map;
}

// Returns the reply to RAFT.STATUS of a member of a pair that node 1 leads. `fields` override those
// of a healthy node.
Value StatusOf(std::vector<std::string> fields) {
  fields.insert(fields.end(), {"leader_id", "1", "commit_index", "9", "applied_index", "9"});
  return With(MapOf(fields), "members",
              {MapOf({"id", "1", "connected", "yes"}), MapOf({"id", "2", "connected", "yes"})});
}

Value NodeWith(const std::string& id, const std::string& severity) {
  std::vector<Value> conditions;
  if (!severity.empty())
    conditions.push_back(MapOf(
        {"name", "x-" + severity, "severity", severity, "message", "it hurts", "remedy", "rest"}));
  return With(StatusOf({"node_id", id}), "conditions", std::move(conditions));
}

Findings JudgePair(const Value& leader, const Value& follower) {
  Findings findings;
  findings.AddGroup("", leader, {{"2", follower}});
  return findings;
}

std::string UnsettledOf(const Findings& findings) {
  std::map<std::string, int64_t> commits;
  return findings.Unsettled(&commits);
}

TEST(Findings, ComparesOptionsThatSomebodyHasChosen) {
  const auto limited = [](const std::string& id, const std::string& value, const char* derived) {
    return With(NodeWith(id, ""), "options",
                {MapOf({"name", "maxclients", "value", value, "derived", derived})});
  };
  const auto compare = [](const Value& leader, const Value& follower) {
    Findings findings = JudgePair(leader, follower);
    findings.CompareOptions();
    return findings.Text(0);
  };
  const Value chosen = limited("1", "500", "no");
  EXPECT_THAT(compare(chosen, With(NodeWith("2", ""), "options", {})),
              HasSubstr("maxclients is 10000 on node 2; 500 on node 1"));
  EXPECT_THAT(compare(chosen, limited("2", "900", "yes")), HasSubstr("900 on node 2"));
  EXPECT_EQ(compare(limited("1", "500", "yes"), limited("2", "900", "yes")), "");
  EXPECT_EQ(compare(chosen, NodeWith("2", "")), "") << "0.13 lists no options";
}

TEST(Findings, OnlyUnavailableLeaderMeansDown) {
  EXPECT_STREQ(JudgePair(NodeWith("1", "warning"), NodeWith("2", "")).verdict(), "healthy");
  EXPECT_STREQ(JudgePair(NodeWith("1", "degraded"), NodeWith("2", "")).verdict(), "degraded");
  EXPECT_STREQ(JudgePair(NodeWith("1", "warning"), NodeWith("2", "unavailable")).verdict(),
               "degraded");
  EXPECT_STREQ(JudgePair(NodeWith("1", "unavailable"), NodeWith("2", "")).verdict(), "down");
}

TEST(Findings, PrintsSharedConditionOnce) {
  EXPECT_EQ(JudgePair(NodeWith("1", "degraded"), NodeWith("2", "degraded")).Text(0),
            "degraded: x-degraded on nodes 1, 2: it hurts\n  remedy: rest\n");
}

TEST(Findings, WaitsOnlyForMembersThatDoNotServe) {
  EXPECT_EQ(UnsettledOf(JudgePair(NodeWith("1", "degraded"), NodeWith("2", "degraded"))), "");
  EXPECT_EQ(UnsettledOf(JudgePair(NodeWith("1", ""), NodeWith("2", "unavailable"))),
            "node 2: it hurts");
  Findings unanswered;
  unanswered.AddGroup("", NodeWith("1", ""), {});
  EXPECT_THAT(UnsettledOf(unanswered), HasSubstr("node 2: it does not answer"));
}

TEST(Findings, WaitsUntilNoMemberIsReportedBehind) {
  const Value leader = With(StatusOf({"node_id", "1"}), "conditions",
                            {MapOf({"name", "member-behind", "severity", "degraded", "message",
                                    "node 2 reports loading"})});
  EXPECT_EQ(UnsettledOf(JudgePair(leader, NodeWith("2", ""))), "node 1: node 2 reports loading");
}

TEST(Findings, WaitsForMemberToApplyWhatWasCommittedAtFirst) {
  const Value leader = StatusOf({"node_id", "1", "commit_index", "20", "applied_index", "20"});
  std::map<std::string, int64_t> commits;
  EXPECT_THAT(JudgePair(leader, StatusOf({"node_id", "2"})).Unsettled(&commits),
              HasSubstr("11 entries"));
  const Value later = StatusOf({"node_id", "1", "commit_index", "30", "applied_index", "30"});
  EXPECT_EQ(JudgePair(later, StatusOf({"node_id", "2", "applied_index", "25"})).Unsettled(&commits),
            "");
}

}  // namespace
}  // namespace kiwi::ctl
