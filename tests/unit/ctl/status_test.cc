#include "ctl/status.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace kiwi::ctl {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::IsEmpty;

Value MapOf(const std::vector<std::string>& words) {
  Value map{.list = true};
  for (const std::string& word : words) map.items.push_back({.text = word});
  return map;
}

// Judges a healthy leader and a voter, whose `fields` override those of a healthy one.
std::vector<std::string> JudgeVoter(std::vector<std::string> fields,
                                    const std::string& replication_factor = "2") {
  fields.insert(fields.end(), {"id", "2", "role", "voter", "connected", "yes"});
  Value status = MapOf({"node_id", "1", "replication_factor", replication_factor, "members"});
  status.items.push_back(
      {.list = true,
       .items = {MapOf({"id", "1", "role", "leader", "connected", "yes"}), MapOf(fields)}});
  return FindDegradations(status);
}

TEST(FindDegradations, ToleratesBriefLag) {
  EXPECT_THAT(JudgeVoter({"lag_ms", "900", "last_contact_ms", "900"}), IsEmpty());
}

TEST(FindDegradations, ReportsDisconnectedAndSilentMembers) {
  EXPECT_THAT(JudgeVoter({"connected", "no"}), ElementsAre(HasSubstr("node 2 is down")));
  EXPECT_THAT(JudgeVoter({"last_contact_ms", "9000"}), ElementsAre(HasSubstr("node 2 is down")));
}

TEST(FindDegradations, ReportsMembersThatLackEntries) {
  EXPECT_THAT(JudgeVoter({"lag_ms", "9000"}), ElementsAre("node 2 lags by 9 s"));
  EXPECT_THAT(JudgeVoter({"state", "snapshot"}), ElementsAre(HasSubstr("snapshot")));
}

TEST(FindDegradations, ReportsMissingVoters) {
  EXPECT_THAT(JudgeVoter({}, "3"), ElementsAre(HasSubstr("only 2 nodes vote")));
}

}  // namespace
}  // namespace kiwi::ctl
