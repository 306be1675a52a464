// Tests keys that have expired since the last log entry.
#include "keyspace/due_keys.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/random.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {
namespace {

class CountingClock final : public Clock {
 public:
  explicit CountingClock(int64_t wall_ms) : wall_ms_(wall_ms) {}
  int64_t WallMs() override {
    ++reads;
    return wall_ms_;
  }
  int64_t WallUs() override { return WallMs() * 1000; }
  int64_t MonotonicNs() override { return 0; }
  int reads = 0;

 private:
  const int64_t wall_ms_;
};

// The last entry was at 1000, and the clock has advanced to 2000.
class DueKeysTest : public ::testing::Test {
 protected:
  void Set(const std::string& key, int64_t expire_at_ms) {
    Db db(keyspace_, 0, {.now_ms = 1, .log_index = 1});
    StringSet(db, key, "v", expire_at_ms);
  }
  Db Read() { return Db(keyspace_, 0, {.now_ms = 1000, .due = &due_}); }
  std::vector<std::string> Noted() const {
    std::vector<std::string> keys;
    for (const DueKeys::Key& key : due_.expired()) keys.push_back(key.key);
    return keys;
  }

  Keyspace keyspace_{KeyspaceOptions{.databases = 1, .hash_seed = 7}};
  CountingClock clock_{2000};
  DueKeys due_{&clock_};
};

TEST_F(DueKeysTest, AReadOfKeysThatNeverExpireReadsNoClock) {
  Set("stays", kNoExpiry);
  EXPECT_NE(Read().Find("stays"), nullptr);
  EXPECT_EQ(Read().Find("missing"), nullptr);
  EXPECT_EQ(clock_.reads, 0);
  EXPECT_FALSE(due_.any());
}

TEST_F(DueKeysTest, TheClockIsReadOnce) {
  Set("a", 5000);
  Set("b", 6000);
  EXPECT_NE(Read().Find("a"), nullptr);
  EXPECT_NE(Read().Find("b"), nullptr);
  EXPECT_EQ(Read().display_ms(), 2000);
  EXPECT_EQ(clock_.reads, 1);
  EXPECT_FALSE(due_.any());
  EXPECT_TRUE(Noted().empty());
}

TEST_F(DueKeysTest, AHashIsDueOnlyForReadsOfItsDueField) {
  {
    Db db(keyspace_, 0, {.now_ms = 1, .log_index = 1});
    HashWriter writer(db, "h");
    writer.Set("gone", "v", 1000);
    writer.Set("due", "v", 1500);
    writer.Set("later", "v", 2001);
  }
  const Db db = Read();
  const LiveHash hash(db, *db.Find("h"));
  EXPECT_FALSE(hash.Get("gone"));
  EXPECT_TRUE(hash.Get("later"));
  EXPECT_TRUE(Noted().empty());
  EXPECT_TRUE(hash.Get("due"));
  EXPECT_TRUE(due_.any());

  DueKeys of_all(&clock_);
  EXPECT_EQ(LiveFields(Db(keyspace_, 0, {.now_ms = 1000, .due = &of_all}), *db.Find("h")).size(),
            2u);
  EXPECT_TRUE(of_all.any());
}

TEST_F(DueKeysTest, KeyBetweenEntryAndNowIsDue) {
  Set("now", 2000);
  Set("later", 2001);
  EXPECT_NE(Read().Find("later"), nullptr);
  EXPECT_FALSE(due_.any());
  EXPECT_NE(Read().Find("now"), nullptr) << "the last entry decides";
  EXPECT_TRUE(due_.any());
  EXPECT_EQ(Noted(), std::vector<std::string>{"now"});
}

TEST_F(DueKeysTest, KeyExpiredAtTheEntryIsGoneAndNotDue) {
  Set("gone", 1000);
  EXPECT_EQ(Read().Find("gone"), nullptr);
  EXPECT_FALSE(due_.any()) << "the answer is known";
  EXPECT_EQ(Noted(), std::vector<std::string>{"gone"}) << "to be deleted with others that are due";
}

TEST_F(DueKeysTest, WalksReportDueKeys) {
  Set("due", 1500);
  Set("lives", 5000);
  Set("stays", kNoExpiry);
  int visited = 0;
  Read().ForEach([&](const Object&) { ++visited; });
  EXPECT_EQ(visited, 3);
  EXPECT_EQ(Noted(), std::vector<std::string>{"due"});
}

TEST_F(DueKeysTest, NoteAllExpiredReportsDueKeys) {
  Set("lives", 500'000'000'000);
  Read().NoteAllExpired();
  EXPECT_FALSE(due_.any());
  Set("due", 1500);
  Read().NoteAllExpired();
  EXPECT_TRUE(due_.any());
  EXPECT_EQ(Noted(), std::vector<std::string>{"due"});
}

TEST_F(DueKeysTest, RecordedKeysAreBounded) {
  for (int i = 0; i < 1000; ++i) Set("due" + std::to_string(i), 1500);
  Read().ForEach([](const Object&) {});
  EXPECT_TRUE(due_.any());
  EXPECT_EQ(due_.expired().size(), DueKeys::kMaxKeys);
  DueKeys other(&clock_);
  Set(std::string(DueKeys::kMaxBytes * 2, 'x'), 1500);
  const Db db(keyspace_, 0, {.now_ms = 1000, .due = &other});
  db.Find(std::string(DueKeys::kMaxBytes * 2, 'x'));
  db.Find("due1");
  EXPECT_EQ(other.expired().size(), 1u) << "the first always, whatever its size";
}

TEST_F(DueKeysTest, AccessesAreNotedAsOfTheReadsSecond) {
  Set("a", kNoExpiry);
  const Db db(keyspace_, 0, {.now_ms = 1000, .access_s = 77});
  EXPECT_EQ(db.Find("a")->access().IdleSeconds(78), 1u);
}

}  // namespace
}  // namespace kiwi::keyspace
