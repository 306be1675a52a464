#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

using PubsubCommandTest = ServerCommandTest;

TEST_F(PubsubCommandTest, SubscribingCountsChannelsAndPatternsTogether) {
  EXPECT_EQ(Do("SUBSCRIBE a"), "[\"subscribe\", \"a\", 1]");
  EXPECT_EQ(Do("SUBSCRIBE a"), "[\"subscribe\", \"a\", 1]");
  EXPECT_EQ(Do("PSUBSCRIBE a*"), "[\"psubscribe\", \"a*\", 2]");
  EXPECT_EQ(Do("SSUBSCRIBE a"), "[\"ssubscribe\", \"a\", 1]");
  EXPECT_EQ(Do("UNSUBSCRIBE none"), "[\"unsubscribe\", \"none\", 2]");
  EXPECT_EQ(Do("UNSUBSCRIBE"), "[\"unsubscribe\", \"a\", 1]");
  EXPECT_EQ(Do("UNSUBSCRIBE"), "[\"unsubscribe\", nil, 1]");
  EXPECT_EQ(Do("PUNSUBSCRIBE a*"), "[\"punsubscribe\", \"a*\", 0]");
  EXPECT_EQ(Do("SUNSUBSCRIBE"), "[\"sunsubscribe\", \"a\", 0]");
}

TEST_F(PubsubCommandTest, SubscribersGetPongAsAMessage) {
  Do("SUBSCRIBE a");
  EXPECT_EQ(Do("PING"), "[\"pong\", \"\"]");
  EXPECT_EQ(Do("PING x"), "[\"pong\", \"x\"]");
  session.SetRespVersion(3);
  EXPECT_EQ(Do("PING"), "PONG");
}

TEST_F(PubsubCommandTest, TransactionsRefuseSsubscribeAndMonitor) {
  session.transaction = true;
  EXPECT_EQ(Do("SSUBSCRIBE a"), "-ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
  EXPECT_EQ(Do("MONITOR"), "-ERR MONITOR isn't allowed for DENY BLOCKING client");
  EXPECT_EQ(Do("SUBSCRIBE a"), "[\"subscribe\", \"a\", 1]");
}

TEST_F(PubsubCommandTest, PublishReturnsTheNumberOfReceivers) {
  EXPECT_EQ(Do("PUBLISH a x"), "1");
  EXPECT_EQ(Do("SPUBLISH b y"), "2");
  EXPECT_EQ(std::get<0>(server.channels.published[1]), SubscriptionKind::kShardChannel);
  EXPECT_EQ(std::get<1>(server.channels.published[1]), "b");
}

TEST_F(PubsubCommandTest, PubsubListsAndCounts) {
  EXPECT_EQ(Do("PUBSUB CHANNELS"), "[\"a\", \"b\"]");
  EXPECT_EQ(Do("PUBSUB CHANNELS b*"), "[\"b\"]");
  EXPECT_EQ(Do("PUBSUB CHANNELS a b").substr(0, 45),
            "-ERR unknown subcommand or wrong number of ar");
  EXPECT_EQ(Do("PUBSUB NUMSUB a c"), "[\"a\", 2, \"c\", 0]");
  EXPECT_EQ(Do("PUBSUB NUMSUB"), "[]");
  EXPECT_EQ(Do("PUBSUB NUMPAT"), "1");
}

}  // namespace
}  // namespace kiwi::commands
