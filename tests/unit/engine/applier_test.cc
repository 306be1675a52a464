// Tests the applier without a Raft node: invalid records, uploads, and a checkpoint that falls
// behind.
#include "engine/applier.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/types/string_value.h"
#include "storage/fs/files.h"

namespace kiwi::engine {
namespace {

class ApplierTest : public ::testing::Test {
 protected:
  static constexpr int kKeys = 4000;

  ApplierTest() {
    keyspace::StripeSet all;
    all.AddAll();
    const keyspace::StripeLock lock(keyspace_, all, keyspace::LockMode::kExclusive);
    keyspace::Db db(keyspace_, 0, {.now_ms = 1});
    for (int i = 0; i < kKeys; ++i) {
      keyspace::StringSet(db, Key(i), std::string(400, 'o'), keyspace::kNoExpiry);
    }
  }
  static std::string Key(int i) { return "key:" + std::to_string(i); }
  // Overwrites the keys in [from, to).
  static raft::Entry EntryOf(raft::LogIndex index, int from, int to) {
    std::string bytes;
    raft::AppendEnvelope({.time = {.now_ms = 1}, .seed = 1}, &bytes);
    for (int i = from; i < to; ++i) {
      const std::string key = Key(i);
      const std::string_view args[] = {"set", key, "new"};
      raft::AppendCommand(0, args, &bytes);
    }
    return {1, index, raft::EntryType::kNormal,
            std::make_shared<const std::string>(std::move(bytes))};
  }
  bool IsNew(int i) {
    keyspace::StripeSet stripe;
    stripe.AddKey(Key(i));
    const keyspace::StripeLock lock(keyspace_, stripe, keyspace::LockMode::kShared);
    return keyspace::StringLength(*keyspace::Db(keyspace_, 0, {.now_ms = 1}).FindNoTouch(Key(i))) ==
           3;
  }

  std::unique_ptr<storage::Files> files_ = storage::OpenMemoryFiles();
  keyspace::Keyspace keyspace_{keyspace::KeyspaceOptions{}};
  keyspace::Checkpointer checkpointer_{&keyspace_, files_.get(), {.queue_bytes_max = 1 << 20}};
  Applier applier_{&keyspace_, &checkpointer_, nullptr, {.now_ms = 1}};
};

raft::Entry EntryWith(raft::LogIndex index, const std::string& records) {
  std::string bytes;
  raft::AppendEnvelope({.time = {.now_ms = 1}, .seed = 1}, &bytes);
  return {1, index, raft::EntryType::kNormal, std::make_shared<const std::string>(bytes + records)};
}

std::string Command(uint64_t db, const std::vector<std::string_view>& args) {
  std::string record;
  raft::AppendCommand(db, args, &record);
  return record;
}

std::string TransactionOf(uint64_t watched_db, uint64_t db,
                          const std::vector<std::string_view>& args) {
  std::string record;
  const raft::WatchedKey watch{.db = watched_db, .existed = false, .key = "none"};
  raft::AppendTransactionHeader({.since = 1, .keys = {watch}}, 1, &record);
  raft::AppendCommandBody(db, args, &record);
  return record;
}

// Records that must have no effect. A crash on one of them would stop every node, at every start.
const std::vector<std::string> kInvalidRecords = {
    Command(0, {"no-such-command", "a"}),
    Command(0, {"get", "key:1"}),
    Command(0, {"function"}),
    Command(0, {"set", "key:1"}),
    Command(16, {"set", "key:1", "x"}),
    Command(UINT64_MAX, {"set", "key:1", "x"}),
    TransactionOf(0, 0, {"no-such-command"}),
    TransactionOf(0, 0, {"set", "key:1"}),
    TransactionOf(0, 99, {"set", "key:1", "x"}),
    TransactionOf(99, 0, {"set", "key:1", "x"}),
};

TEST_F(ApplierTest, InvalidCommandsInLogHaveNoEffect) {
  std::string records;
  for (const std::string& unfit : kInvalidRecords) records += unfit;
  ASSERT_TRUE(
      applier_
          .Apply(EntryWith(1, records + Command(0, {"set", "key:2", "new"})), {}, MayBlock::kYes)
          .ok());
  EXPECT_FALSE(IsNew(1));
  EXPECT_TRUE(IsNew(2)) << "what stands behind them is applied";
}

TEST_F(ApplierTest, AnEvictionThatWasChosenBeforeItsDatabaseWasProtectedHasNoEffect) {
  raft::LogIndex index = 0;
  const auto keys_after = [&](std::string_view databases) {
    auto bytes = std::make_shared<std::string>();
    raft::AppendEnvelope({.time = {.now_ms = 1}}, bytes.get());
    *bytes += Command(0, {"_config", "maxmemory-evict-databases", databases});
    *bytes += Command(0, {"_evict", std::to_string(index), Key(static_cast<int>(index))});
    EXPECT_TRUE(
        applier_.Apply({1, ++index, raft::EntryType::kNormal, bytes}, {}, MayBlock::kYes).ok());
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kShared);
    return keyspace::Db(keyspace_, 0, {.now_ms = 1}).size();
  };
  EXPECT_EQ(keys_after("2"), size_t{kKeys});
  EXPECT_EQ(keys_after("3"), kKeys - 1u);
}

TEST_F(ApplierTest, PositionsCountRecordsSkippedByGuard) {
  std::string records;
  raft::AppendGuard({.user = "deleted", .digest = 1}, &records);
  records += Command(0, {"set", "key:0", "new"}) + TransactionOf(0, 0, {"set", "key:1", "new"});
  raft::SealGuard(&records);
  for (const int i : {2, 3, 4}) records += Command(0, {"set", Key(i), "new"});
  applier_.SkipPoison({.position = {.index = 1, .record = 3}});
  ASSERT_TRUE(applier_.Apply(EntryWith(1, records), {}, MayBlock::kYes).ok());
  for (const int i : {0, 1, 2, 3, 4}) EXPECT_EQ(IsNew(i), i == 2 || i == 4) << i;
}

TEST_F(ApplierTest, PoisonSkipDropsOnlyClientRecordsBeforeItsEntry) {
  const auto set = [&](int i) { return Command(0, {"set", Key(i), "new"}); };
  applier_.SkipPoison({.position = {.index = 1, .record = 1}, .drop_end = 3});
  const std::string entries[] = {
      set(0) + set(1) + set(2),
      TransactionOf(0, 0, {"set", "key:3", "new"}) + Command(0, {"_unban", "1:1"}), set(4)};
  for (raft::LogIndex index = 1; index <= 3; ++index)
    ASSERT_TRUE(applier_.Apply(EntryWith(index, entries[index - 1]), {}, MayBlock::kYes).ok());
  for (const int i : {0, 1, 2, 3, 4}) EXPECT_EQ(IsNew(i), i == 0 || i == 4) << i;
  EXPECT_EQ(applier_.bans().poison_skipped(), 1u);
  EXPECT_TRUE(applier_.bans().empty()) << "the internal record is applied";
}

TEST_F(ApplierTest, PoisonSkipEntryNamesItsRecordAndIsKnownCommand) {
  const raft::RecordPosition position{.index = 300, .record = 2};
  const raft::Entry entry{.term = 1, .index = 1, .data = raft::MakePoisonSkip(position)};
  EXPECT_EQ(raft::ReadPoisonSkip(entry), (raft::PoisonSkip{.position = position}));
  EXPECT_EQ(
      raft::ReadPoisonSkip(
          {.term = 1, .index = 400, .data = raft::MakePoisonSkip(position, /*drops_later=*/true)}),
      (raft::PoisonSkip{.position = position, .drop_end = 400}));
  EXPECT_FALSE(raft::ReadPoisonSkip(EntryWith(1, Command(0, {"set", "_skip-poison", "300:2"}))));
  EXPECT_TRUE(commands::CommandTable::Get().FindByName(applier_.Summarize(entry, 0).command));
}

TEST_F(ApplierTest, RejectsInvalidForwardedCommands) {
  const auto check = [this](std::string_view in) {
    raft::RecordReader reader;
    EXPECT_TRUE(reader.Next(&in));
    return applier_.CheckForwarded(reader, raft::kBaseFeatureLevel);
  };
  for (const std::string& unfit : kInvalidRecords) {
    EXPECT_EQ(check(unfit).code(), StatusCode::kInvalidArgument);
  }
  EXPECT_FALSE(check(TransactionOf(0, 0, {"_config-first", "databases", "1"})).ok())
      << "no client may";
  EXPECT_TRUE(check(Command(15, {"SET", "key:1", "x"})).ok());
  EXPECT_TRUE(check(Command(0, {"_config", "databases", "20"})).ok());
  EXPECT_TRUE(check(TransactionOf(15, 15, {"del", "key:1"})).ok());
}

TEST_F(ApplierTest, UploadedArgumentsBecomeTheValue) {
  const auto apply = [this](raft::LogIndex index, const std::string& records) {
    ASSERT_TRUE(applier_.Apply(EntryWith(index, records), {}, MayBlock::kYes).ok());
  };
  const auto value = [this](const std::string& key) {
    keyspace::StripeSet stripe;
    stripe.AddKey(key);
    const keyspace::StripeLock lock(keyspace_, stripe, keyspace::LockMode::kShared);
    keyspace::StringScratch scratch;
    const auto* const object = keyspace::Db(keyspace_, 0, {.now_ms = 1}).FindNoTouch(key);
    return object == nullptr ? "" : std::string(keyspace::StringBytes(*object, scratch));
  };
  const std::string first(50'000, 'a');
  const std::string second(70'000, 'b');
  const std::string set =
      Command(0, {"_with-uploads", "1", "2", "id", "SET", "new", "", "PX", "1000"});
  apply(1, Command(0, {"_upload", "id", "120000", "0", first}));
  EXPECT_TRUE(applier_.Receiving());
  apply(2, set);
  EXPECT_EQ(value("new"), "") << "the second piece is missing";
  apply(3, Command(0, {"_upload", "id", "120000", "0", first}));
  apply(4, Command(0, {"_upload", "id", "120000", "50000", second}));
  apply(5, Command(0, {"_upload", "id", "120000", "50000", second}));
  apply(6, set);
  EXPECT_EQ(value("new"), first + second);
  EXPECT_FALSE(applier_.Receiving());
  apply(7, set);
  EXPECT_EQ(value("new"), first + second) << "an upload serves one command";
  apply(8, Command(0, {"_upload", "a", "50000", "0", first}));
  apply(9, Command(0, {"_upload", "b", "70000", "0", second}));
  apply(10, Command(0, {"_with-uploads", "2", "2", "a", "4", "b", "mset", "x", "", "x", ""}));
  EXPECT_EQ(value("x"), second) << "two values for one key";
  raft::LogIndex index = 10;
  for (const std::vector<std::string_view>& malformed :
       std::vector<std::vector<std::string_view>>{{"_with-uploads", "1", "9", "id", "set", "x", ""},
                                                  {"_with-uploads", "2", "2", "id", "set", "x", ""},
                                                  {"_with-uploads", "1", "1", "id", "get", "x"},
                                                  {"_with-uploads", "1", "1", "id", "_config", "x"},
                                                  {"_with-uploads", "1", "1", "id", "flushall"}}) {
    apply(++index, Command(0, malformed));
    EXPECT_EQ(value("x"), second);
  }
}

TEST_F(ApplierTest, NonBlockingApplyStopsWhenCheckpointFallsBehind) {
  const raft::Entry before = EntryOf(1, 0, 10);
  EXPECT_TRUE(applier_.Apply(before, {}, MayBlock::kNo).ok());
  applier_.BeginCheckpoint({.index = 1, .term = 1, .membership = {}}, MayBlock::kYes);

  // The checkpoint thread never runs, so the applier would have to write the old pages itself.
  const raft::Entry many = EntryOf(2, 0, kKeys);
  EXPECT_EQ(applier_.Apply(many, {}, MayBlock::kNo).code(), StatusCode::kBusy);
  EXPECT_EQ(checkpointer_.progress().bytes_written, 0u);
  EXPECT_TRUE(IsNew(10)) << "it begins";
  EXPECT_FALSE(IsNew(kKeys - 1)) << "and stops where much waits";
  EXPECT_EQ(applier_.Apply(many, {}, MayBlock::kNo).code(), StatusCode::kBusy) << "still";
  EXPECT_EQ(checkpointer_.progress().bytes_written, 0u);

  EXPECT_TRUE(applier_.Apply(many, {}, MayBlock::kYes).ok()) << "a worker continues from there";
  EXPECT_TRUE(IsNew(kKeys - 1));
  EXPECT_TRUE(IsNew(kKeys - 1));

  EXPECT_TRUE(applier_.RunCheckpoint({}).ok());
  EXPECT_TRUE(applier_.Apply(EntryOf(3, 0, kKeys), {}, MayBlock::kNo).ok()) << "nothing waits";
}

}  // namespace
}  // namespace kiwi::engine
