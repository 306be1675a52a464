#include "search/shards/gather.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <map>
#include <string>

#include "base/fields.h"
#include "base/memory_account.h"

namespace kiwi::search {
namespace {

// The directory gives each of two shards half of the slots.
class GatherTest : public ::testing::Test {
 protected:
  GatherTest() {
    for (const shards::ShardId id : {1, 2}) directory_.shards.emplace_back().id = id;
    directory_.slots.Assign(low_, 1, 1);
    directory_.slots.Assign(high_, 2, 1);
  }

  // Returns the number of calls that are due after `ms`.
  size_t Advance(Gather& gather, int64_t ms) {
    now_ms_ += ms;
    const auto due =
        gather.Advance(now_ms_, directory_, [this](shards::ShardId) { return leader_; });
    for (const Gather::Call& call : due) calls_[call.shard] = call;
    return due.size();
  }

  void Reply(Gather& gather, shards::ShardId shard, const ShardReply& reply) {
    gather.OnReply(shard, calls_[shard].id, Encode(reply), now_ms_);
  }

  const shards::SlotSet low_{{0, 8191}};
  const shards::SlotSet high_{{8192, 16383}};
  const shards::SlotSet moving_{{0, 9}};
  shards::Directory directory_;
  std::map<shards::ShardId, Gather::Call> calls_;
  int64_t now_ms_ = 0;
  uint64_t leader_ = 1;
};

TEST_F(GatherTest, RetriesUntilEachSlotIsCoveredOnce) {
  Gather gather({.timeout_ms = 5000}, now_ms_);
  ASSERT_EQ(Advance(gather, 0), 2);
  Reply(gather, 1, {.slots = low_});
  Reply(gather, 2, {.slots = high_ | moving_});
  ASSERT_EQ(Advance(gather, 200), 2);
  Reply(gather, 1, {.slots = low_ - moving_});
  Reply(gather, 2, {.slots = high_});
  ASSERT_EQ(Advance(gather, 200), 2);
  Reply(gather, 1, {.slots = low_ - moving_, .body = "last"});
  Reply(gather, 2, {.slots = high_ | moving_});
  ASSERT_EQ(Advance(gather, 0), 0);
  ASSERT_TRUE(gather.outcome() && gather.outcome()->ok());
  EXPECT_EQ(gather.replies().front().body, "last");
}

TEST_F(GatherTest, AsksOnlyTheFailedShardAgain) {
  Gather gather({.timeout_ms = 1000}, now_ms_);
  Advance(gather, 0);
  Reply(gather, 1, {.slots = low_});
  gather.OnReply(2, calls_[2].id, std::string("\x7f"), now_ms_);
  EXPECT_EQ(Advance(gather, 0), 0);
  EXPECT_EQ(Advance(gather, 200), 1);
  gather.OnReply(2, calls_[2].id, Status(StatusCode::kNetwork, "refused"), now_ms_);
  EXPECT_EQ(Advance(gather, 800), 0);
  ASSERT_TRUE(gather.outcome());
  EXPECT_TRUE(gather.outcome()->message().ends_with("shard 2 has not answered in time: refused"));
}

TEST_F(GatherTest, AsksANewLeaderWhileTheOldOneHangs) {
  Gather gather({.timeout_ms = 5000}, now_ms_);
  Advance(gather, 0);
  Reply(gather, 1, {.slots = low_});
  EXPECT_EQ(Advance(gather, 1000), 0);
  leader_ = 2;
  EXPECT_EQ(Advance(gather, 200), 1);
}

TEST_F(GatherTest, CapsTheWaitForAShardThatHangs) {
  Gather gather({.timeout_ms = 86'400'000}, now_ms_);
  Advance(gather, 0);
  EXPECT_LT(calls_[2].timeout_ms, 2 * ShardRequest::kTimeoutMsMax);
  EXPECT_TRUE(calls_[2].request.Valid());
}

TEST_F(GatherTest, OnlyLargeRepliesFailWhenTheNodeHoldsTooMuch) {
  memory::Account& account = memory::Account::OfProcess();
  account.SetCapacityMax(500'000);
  for (const size_t bytes : {1000, 1'000'000}) {
    Gather gather({.timeout_ms = 5000}, now_ms_);
    Advance(gather, 0);
    Reply(gather, 1, {.slots = low_});
    Reply(gather, 2, {.slots = high_, .body = std::string(bytes, 'x')});
    Advance(gather, 0);
    EXPECT_EQ(gather.outcome().value().ok(), bytes == 1000);
  }
  account.SetCapacityMax(0);
  EXPECT_EQ(account.reserved(memory::Use::kQueries), 0);
}

TEST_F(GatherTest, DeletionRepeatsForSlotsThatMovedBetweenItsSteps) {
  Gather gather({.kind = ShardRequest::Kind::kDelete, .timeout_ms = 1000}, now_ms_);
  Advance(gather, 0);
  Reply(gather, 2, {.slots = high_, .cursor = 7});
  ASSERT_EQ(Advance(gather, 0), 1);
  EXPECT_EQ(calls_[2].request.cursor, 7);
  Reply(gather, 1, {.slots = low_ - moving_});
  now_ms_ += 900;
  Reply(gather, 2, {.slots = high_ | moving_, .cursor = 8});
  ASSERT_EQ(Advance(gather, 900), 1) << "each step extends the deadline";
  Reply(gather, 2, {.slots = high_ | moving_});

  ASSERT_EQ(Advance(gather, 90), 2);
  EXPECT_EQ(calls_[2].request.cursor, 0);
  Reply(gather, 2, {.slots = high_ | moving_});
  Advance(gather, 0);
  EXPECT_TRUE(gather.outcome() && gather.outcome()->ok());
}

}  // namespace
}  // namespace kiwi::search
