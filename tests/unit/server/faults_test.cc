#include "server/faults.h"

#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

class FaultTest : public ServerCommandTest {
 protected:
  FaultTest() { server.view.faults = &faults; }
  kiwi::server::FaultOrder Last() const { return faults.List().back().order; }

  kiwi::server::Faults faults{&clock,
                              {.node = 2, .probability_percent = 75, .amounts = {{"delay", 77}}}};
};

TEST_F(FaultTest, RefusedUnlessEnabledAtStartup) {
  server.view.faults = nullptr;
  for (const char* line :
       {"FAULT.INJECT crash", "FAULT.LIST", "FAULT.CLEAR", "FAULT.LOG", "FAULT.DISK clear 1"}) {
    EXPECT_EQ(Do(line),
              "-ERR fault injection is disabled: set fault.enabled yes in the configuration and "
              "restart the server");
  }
}

TEST_F(FaultTest, LinkFaultsTakeDirectionAndProbability) {
  EXPECT_EQ(Do("FAULT.INJECT Partition from 1 to 2"), "1");
  EXPECT_EQ(Last().kind, "partition");
  EXPECT_EQ(Last().from, 1U);
  EXPECT_EQ(Last().to, 2U);
  EXPECT_EQ(Do("FAULT.INJECT drop from * to 2 probability 0.25"), "2");
  EXPECT_EQ(Last().from, 0U);
  EXPECT_EQ(Last().probability(), 0.25);
  EXPECT_EQ(Do("FAULT.INJECT delay 40 from 1"), "3");
  EXPECT_EQ(Last().amount, 40);
  EXPECT_EQ(Do("FAULT.INJECT reorder ms 7"), "4");
  EXPECT_EQ(Last().amount, 7);
}

TEST_F(FaultTest, OmittedValuesComeFromTheConfiguration) {
  Do("FAULT.INJECT delay");
  EXPECT_EQ(Last().amount, 77);
  EXPECT_EQ(Last().probability(), 0.75);
  Do("FAULT.INJECT delay 5 probability 1");
  EXPECT_EQ(Last().amount, 5);
  EXPECT_EQ(Last().probability(), 1.0);
  Do("FAULT.INJECT partition from 1 to 2");
  EXPECT_EQ(Last().probability(), 1.0) << "a partition drops every message";
}

TEST_F(FaultTest, InvalidArgumentsAreRefusedWithTheUsage) {
  constexpr std::string_view kWrong = "-ERR syntax error, or a value out of range; usage: ";
  for (const char* line : {"drop probability 2", "drop 5", "delay 0", "partition probability 0.5",
                           "partition from 0", "partition from", "clock-skew from 1", "pause 60001",
                           "clock-drift -91", "crash now", "crash for 5", "delay for"}) {
    EXPECT_EQ(Do(std::string("FAULT.INJECT ") + line).substr(0, kWrong.size()), kWrong) << line;
  }
  EXPECT_EQ(Do("FAULT.INJECT earthquake").substr(0, 19), "-ERR unknown fault;");
  EXPECT_TRUE(faults.List().empty());
}

TEST_F(FaultTest, AFaultWithNodeLastsAMinuteByDefault) {
  Do("FAULT.INJECT partition");
  EXPECT_EQ(faults.List().back().left_ms, -1);
  Do("FAULT.INJECT partition NODE 2");
  EXPECT_EQ(faults.List().back().left_ms, 60'000);
  Do("FAULT.INJECT delay FOR 3600000 5 NODE 2");
  EXPECT_EQ(faults.List().back().left_ms, 3'600'000);
  EXPECT_EQ(Last().amount, 5);
}

TEST_F(FaultTest, APreparedFaultBeginsOnceUnlessItIsCleared) {
  const kiwi::server::FaultOrder order{.kind = "drop", .node = 2};
  const uint64_t cleared = faults.Prepare(order)->id;
  const uint64_t begun = faults.Prepare(order)->id;
  EXPECT_FALSE(faults.links().active());
  EXPECT_EQ(faults.Clear(cleared), 1U);
  for (const uint64_t id : {cleared, begun, begun}) EXPECT_TRUE(faults.Begin(id).ok());
  EXPECT_EQ(faults.Events(10).size(), 1U);
  EXPECT_EQ(faults.Clear(begun), 1U);
  EXPECT_FALSE(faults.links().active());
}

TEST_F(FaultTest, MessagesAreCountedInsteadOfLogged) {
  Do("FAULT.INJECT drop probability 1");
  for (int i = 0; i < 10'000; ++i) (void)faults.links().Evaluate(2, 3);
  Do("FAULT.CLEAR");
  const std::vector<kiwi::server::FaultEvent> events = faults.Events(100);
  ASSERT_EQ(events.size(), 2U);
  EXPECT_EQ(events[1].what, "clear drop id=1 hits=10000");
}

TEST_F(FaultTest, FaultsAndEventsAreBounded) {
  using kiwi::server::Faults;
  for (size_t i = 0; i < Faults::kEventsKept; ++i) Do("FAULT.INJECT clock-skew 1");
  EXPECT_EQ(faults.Events(SIZE_MAX).size(), Faults::kEventsKept);
  for (size_t i = 1; i < Faults::kFaultsMax; ++i) Do("FAULT.INJECT drop");
  EXPECT_EQ(Do("FAULT.INJECT drop"), "-ERR too many faults are active; FAULT.CLEAR ends them");
}

TEST_F(FaultTest, ADiskFaultThatCouldHaveNoEffectIsRefused) {
  EXPECT_EQ(Do("FAULT.DISK fail-sync 3"), "OK");
  EXPECT_EQ(faults.Describe(), "injected faults are active: FAULT.DISK");
  EXPECT_EQ(Do("FAULT.DISK fail-sync often").substr(0, 4), "-ERR");
  EXPECT_EQ(Do("FAULT.DISK lie-sync 3"),
            "-ERR lie-sync needs fault.file-layer yes in the configuration, and a restart");

  kiwi::server::Faults of_cache(&clock, {.node = 2, .has_disk = false});
  server.view.faults = &of_cache;
  for (const char* line : {"FAULT.INJECT slow-disk", "FAULT.DISK fail-sync 3"})
    EXPECT_TRUE(Do(line).starts_with("-ERR this node keeps its data only in memory")) << line;
}

TEST_F(FaultTest, FaultsAreListedAndCleared) {
  Do("FAULT.INJECT clock-skew -500");
  Do("FAULT.INJECT slow-disk 20");
  EXPECT_EQ(Do("FAULT.LIST NODE 2").substr(0, 35), "[[\"id\", 1, \"kind\", \"clock-skew\", \"n");
  EXPECT_EQ(Do("FAULT.CLEAR 9"), "0");
  EXPECT_EQ(Do("FAULT.CLEAR 1"), "1");
  EXPECT_EQ(Do("FAULT.CLEAR"), "1");
  EXPECT_EQ(Do("FAULT.LIST NODE 2"), "[]");
  EXPECT_EQ(Do("FAULT.LOG 1"),
            "[[\"time\", 1700000000000, \"event\", \"clear slow-disk id=2\", \"from\", \"2\", "
            "\"to\", \"2\"]]");
}

}  // namespace
}  // namespace kiwi::commands
