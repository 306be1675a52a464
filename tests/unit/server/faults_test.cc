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
  EXPECT_EQ(Last().probability, 0.25);
  EXPECT_EQ(Do("FAULT.INJECT delay 40 from 1"), "3");
  EXPECT_EQ(Last().amount, 40);
  EXPECT_EQ(Do("FAULT.INJECT reorder ms 7"), "4");
  EXPECT_EQ(Last().amount, 7);
}

TEST_F(FaultTest, OmittedValuesComeFromTheConfiguration) {
  Do("FAULT.INJECT delay");
  EXPECT_EQ(Last().amount, 77);
  EXPECT_EQ(Last().probability, 0.75);
  Do("FAULT.INJECT delay 5 probability 1");
  EXPECT_EQ(Last().amount, 5);
  EXPECT_EQ(Last().probability, 1.0);
  Do("FAULT.INJECT partition from 1 to 2");
  EXPECT_EQ(Last().probability, 1.0) << "a partition drops every message";
}

TEST_F(FaultTest, InvalidArgumentsAreRefusedWithTheUsage) {
  constexpr std::string_view kWrong = "-ERR syntax error, or a value out of range; usage: ";
  for (const char* line :
       {"drop probability 2", "drop 5", "delay 0", "partition probability 0.5", "partition from 0",
        "partition from", "clock-skew from 1", "pause 60001", "clock-drift -91", "crash now"}) {
    EXPECT_EQ(Do(std::string("FAULT.INJECT ") + line).substr(0, kWrong.size()), kWrong) << line;
  }
  EXPECT_EQ(Do("FAULT.INJECT earthquake").substr(0, 19), "-ERR unknown fault;");
  EXPECT_TRUE(faults.List().empty());
}

TEST_F(FaultTest, DiskFaultsNeedTheFileLayer) {
  EXPECT_EQ(Do("FAULT.DISK fail-sync 3"), "OK");
  EXPECT_EQ(Do("FAULT.DISK fail-sync often").substr(0, 4), "-ERR");

  kiwi::server::Faults without_layer(&clock, {.node = 2, .file_layer = "no"});
  server.view.faults = &without_layer;
  const std::string needs =
      " needs fault.file-layer auto or yes in the configuration, and a restart";
  EXPECT_EQ(Do("FAULT.INJECT slow-disk"), "-ERR slow-disk" + needs);
  EXPECT_EQ(Do("FAULT.DISK fail-sync 3"), "-ERR fail-sync" + needs);
}

TEST_F(FaultTest, FaultsAreListedAndCleared) {
  Do("FAULT.INJECT clock-skew -500");
  Do("FAULT.INJECT slow-disk 20");
  EXPECT_EQ(Do("FAULT.LIST").substr(0, 35), "[[\"id\", 1, \"kind\", \"clock-skew\", \"f");
  EXPECT_EQ(Do("FAULT.CLEAR 9"), "0");
  EXPECT_EQ(Do("FAULT.CLEAR 1"), "1");
  EXPECT_EQ(Do("FAULT.CLEAR"), "1");
  EXPECT_EQ(Do("FAULT.LIST"), "[]");
  EXPECT_EQ(Do("FAULT.LOG 1"),
            "[[\"time\", 1700000000000, \"event\", \"clear slow-disk id=2\", \"from\", \"2\", "
            "\"to\", \"2\"]]");
}

}  // namespace
}  // namespace kiwi::commands
