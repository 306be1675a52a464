#include "clients/replicas/feed.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <memory>
#include <string>
#include <vector>

#include "clients/connection/client_settings.h"

namespace kiwi::replicas {
namespace {

using Effects = std::vector<std::vector<std::string>>;

constexpr char kSelect[] = "*2\r\n$6\r\nselect\r\n$1\r\n0\r\n";

class ReplicationFeedTest : public ::testing::Test, public connection::PushQueue::Receiver {
 protected:
  ~ReplicationFeedTest() override {
    replica_->Close();
    other_->Close();
  }

  // Applies SPOP in the given log entry. `effects` is null if there was no stream when the command
  // began.
  void Pop(uint64_t log_index, Effects* effects) {
    const std::vector<std::string_view> args = {"spop", "s"};
    const keyspace::Cause cause{.command = "spop", .args = args, .effects = effects};
    const std::vector<commands::ChangedKey> changes = {{.db = 0, .key = "s", .exists = true}};
    feed_.NoteCommand(
        keyspace::Db(keyspace_, 0, {.now_ms = 1, .log_index = log_index, .cause = &cause}),
        changes);
  }
  void Remove(uint64_t log_index, const std::string& member) {
    Effects effects = {{"srem", "s", member}};
    Pop(log_index, &effects);
    feed_.EndRecord();
    feed_.EndEntry();
  }
  static std::string Srem(const std::string& member) {
    std::string bytes;
    commands::AppendCommand({"srem", "s", member}, &bytes);
    return bytes;
  }
  // Lets the backlog expire without a replica.
  void Forget() {
    feed_.SetBacklog(1, 1);
    feed_.Maintain(1);
    feed_.Maintain(1001);
  }
  std::string Taken() {
    connection::PushQueue::Wake();
    std::vector<connection::PushMessage> messages;
    EXPECT_TRUE(replica_->Take(&messages));
    std::string all;
    for (const connection::PushMessage& message : messages) all += *message;
    return all;
  }

  keyspace::Keyspace keyspace_{keyspace::KeyspaceOptions{}};
  const connection::ClientSettings settings_{connection::DebugAccess::kNo};
  ReplicationFeed feed_{&keyspace_, &settings_};
  const std::shared_ptr<connection::PushQueue> replica_ =
      std::make_shared<connection::PushQueue>(this, &settings_);
  const std::shared_ptr<connection::PushQueue> other_ =
      std::make_shared<connection::PushQueue>(this, &settings_);

 private:
  void OnPushes() override {}
  net::Loop& loop() override { std::abort(); }
};

TEST_F(ReplicationFeedTest, StreamMayBeginInTheMiddleOfACommand) {
  feed_.Add(replica_);
  feed_.NoteExpired(0, "s");
  Pop(7, nullptr);
  feed_.EndRecord();
  feed_.EndEntry();
  ASSERT_TRUE(feed_.Start(*replica_, 7));
  Remove(8, "b");
  EXPECT_EQ(Taken(), kSelect + Srem("b"));
}

TEST_F(ReplicationFeedTest, StreamMayEndInTheMiddleOfACommand) {
  feed_.Add(replica_);
  Effects effects = {{"srem", "s", "a"}};
  Pop(7, &effects);
  feed_.Remove(*replica_);
  Forget();
  feed_.EndEntry();
  feed_.Add(replica_);
  ASSERT_TRUE(feed_.Start(*replica_, 7));
  feed_.EndRecord();
  EXPECT_EQ(Taken(), "") << "the data contain what was noted before";
}

TEST_F(ReplicationFeedTest, ReplicaGetsChangesAfterItsCheckpoint) {
  feed_.Add(replica_);
  Remove(7, "a");
  feed_.Publish(false, "channel", "early");
  Remove(8, "b");
  Remove(9, "c");
  const auto start = feed_.Start(*replica_, 8);
  ASSERT_TRUE(start.has_value());
  Remove(10, "d");
  const std::string taken = Taken();
  EXPECT_EQ(taken, kSelect + Srem("c") + kSelect + Srem("d"));
  EXPECT_EQ(start->offset + taken.size(), feed_.GetStats().stream.offset);
}

TEST_F(ReplicationFeedTest, ReplicaResumesAtItsOffset) {
  feed_.Add(replica_);
  auto position = feed_.Start(*replica_, 7);
  ASSERT_TRUE(position.has_value());
  Remove(8, "a");
  position->offset += Taken().size();
  feed_.Remove(*replica_);
  Remove(9, "b");
  ASSERT_TRUE(feed_.Resume(replica_, *position));
  Remove(10, "c");
  EXPECT_EQ(Taken(), Srem("b") + Srem("c")) << "it remembers its database";
  const ReplicationStats stats = feed_.GetStats();
  EXPECT_EQ(stats.full_syncs, 1u);
  EXPECT_EQ(stats.partial_syncs, 1u);
  EXPECT_EQ(stats.partial_syncs_refused, 0u);
}

TEST_F(ReplicationFeedTest, ReplicaNeedsFullSyncBeyondBacklog) {
  feed_.SetBacklog(1, 3600);  // The smallest backlog.
  feed_.Add(replica_);
  const auto position = feed_.Start(*replica_, 7);
  ASSERT_TRUE(position.has_value());
  feed_.Remove(*replica_);
  EXPECT_FALSE(feed_.Resume(replica_, {position->id, position->offset + 1})) << "never sent";
  EXPECT_FALSE(feed_.Resume(replica_, {position->id, UINT64_MAX}));
  EXPECT_FALSE(feed_.Resume(replica_, {std::string(40, '0'), position->offset}));
  feed_.Add(other_);
  for (uint64_t i = 8; i < 2000; ++i) Remove(i, "member");
  EXPECT_FALSE(feed_.Resume(replica_, *position)) << "not kept";
  EXPECT_TRUE(feed_.Resume(replica_, feed_.GetStats().stream));
}

TEST_F(ReplicationFeedTest, StreamEndsWhenNoReplicaCanResume) {
  feed_.SetBacklog(1, 3600);
  feed_.Add(replica_);
  Remove(7, "a");
  feed_.Remove(*replica_);
  const StreamPosition left = feed_.GetStats().stream;
  for (uint64_t i = 8; i < 300; ++i) Remove(i, "member");
  EXPECT_TRUE(feed_.any()) << "the backlog still has all that came since";
  for (uint64_t i = 300; i < 2000; ++i) Remove(i, "member");
  EXPECT_FALSE(feed_.any());
  EXPECT_FALSE(feed_.Resume(replica_, left));
  feed_.Add(replica_);
  EXPECT_NE(feed_.GetStats().stream.id, left.id);
  const StreamPosition again = feed_.GetStats().stream;
  feed_.Remove(*replica_);
  Forget();
  EXPECT_FALSE(feed_.any()) << "its time is up";
  EXPECT_FALSE(feed_.Resume(replica_, again));
}

TEST_F(ReplicationFeedTest, PingsOnlyWhenIdle) {
  constexpr int64_t kHour = 3'600'000;
  feed_.SetPingPeriod(kHour);
  feed_.Add(replica_);
  ASSERT_TRUE(feed_.Start(*replica_, 7));
  feed_.Maintain(5 * kHour);
  feed_.Maintain(6 * kHour - 1);
  EXPECT_EQ(Taken(), "") << "it came less than an hour ago";
  feed_.Maintain(6 * kHour);
  EXPECT_EQ(Taken(), std::string(kSelect) + "*1\r\n$4\r\nping\r\n");
}

}  // namespace
}  // namespace kiwi::replicas
