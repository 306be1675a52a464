// Runs every scenario of scenarios/ as a test of its own.
#include <gtest/gtest.h>

#include "unit/raft/core/script.h"

namespace kiwi::raft {
namespace {

class ScenarioTest : public ::testing::TestWithParam<std::string> {};

TEST_P(ScenarioTest, Holds) { EXPECT_EQ(RunScenario(GetParam()), ""); }

std::string TestName(const ::testing::TestParamInfo<std::string>& scenario) {
  std::string name = ScenarioName(scenario.param);
  for (char& c : name) {
    if (c == '-') c = '_';
  }
  return name;
}

INSTANTIATE_TEST_SUITE_P(All, ScenarioTest, ::testing::ValuesIn(Scenarios()), TestName);

}  // namespace
}  // namespace kiwi::raft
