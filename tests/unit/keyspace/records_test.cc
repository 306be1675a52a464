#include "keyspace/records.h"

#include <gtest/gtest.h>

#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "test_files.h"

namespace kiwi::keyspace {
namespace {

class Told final : public RecordListener {
 public:
  void OnRecordChanged(std::string_view name, const std::string* text) override {
    events.push_back(std::string(name) + "=" + (text == nullptr ? "(removed)" : *text));
  }
  void OnRecordsReplaced() override { events.emplace_back("replaced"); }
  std::vector<std::string> events;
};

std::vector<std::string> Names(const Records& records, std::string_view prefix) {
  std::vector<std::string> names;
  records.ForEach(prefix,
                  [&](std::string_view name, const Records::Text&) { names.emplace_back(name); });
  return names;
}

TEST(Records, SetFindRemove) {
  Records records;
  Told told;
  records.AddListener(&told);
  records.Set("user:bob", "1");
  records.Set("user:alice", "2");
  records.Set("users", "3");
  records.Set("user:bob", "4");
  ASSERT_NE(records.Find("user:bob"), nullptr);
  EXPECT_EQ(*records.Find("user:bob"), "4");
  EXPECT_EQ(Names(records, "user:"), (std::vector<std::string>{"user:alice", "user:bob"}));
  EXPECT_TRUE(records.Remove("user:bob"));
  EXPECT_FALSE(records.Remove("user:bob"));
  EXPECT_EQ(records.Find("user:bob"), nullptr);
  EXPECT_EQ(told.events, (std::vector<std::string>{"user:bob=1", "user:alice=2", "users=3",
                                                   "user:bob=4", "user:bob=(removed)"}));
}

TEST(Records, DamagedRecordsAreRefused) {
  Records records;
  records.Set("a", "text");
  const std::string encoded = Records::Encode(records.Freeze());
  for (size_t size = 1; size < encoded.size(); ++size) {
    EXPECT_FALSE(Records().Load(encoded.substr(0, size)).ok()) << size;
  }
  EXPECT_FALSE(Records().Load(encoded + encoded).ok()) << "one name twice";
  EXPECT_TRUE(Records().Load(encoded).ok());
}

// A checkpoint holds the records as of its start, whatever their number.
TEST(Records, CheckpointsContainThem) {
  TestFiles files;
  const std::string large(300'000, 'x');
  Keyspace keyspace(KeyspaceOptions{.hash_seed = 7});
  Checkpointer checkpointer(&keyspace, &files);
  ASSERT_TRUE(checkpointer.Load(1).ok());
  keyspace.records().Set("user:alice", "1");
  keyspace.records().Set("large", large);
  checkpointer.Begin({.applied_index = 5});
  keyspace.records().Set("user:alice", "2");
  ASSERT_TRUE(checkpointer.Run().ok());

  Keyspace loaded(KeyspaceOptions{.hash_seed = 1});
  Checkpointer loader(&loaded, &files);
  ASSERT_TRUE(loader.Load(2).ok());
  EXPECT_EQ(*loaded.records().Find("user:alice"), "1");
  EXPECT_EQ(*loaded.records().Find("large"), large);

  Told told;  // A snapshot replaces all records.
  keyspace.records().AddListener(&told);
  keyspace.records().Set("user:bob", "3");
  checkpointer.TakeOver(loader);
  EXPECT_EQ(*keyspace.records().Find("user:alice"), "1");
  EXPECT_EQ(keyspace.records().Find("user:bob"), nullptr);
  EXPECT_EQ(told.events.back(), "replaced");
}

}  // namespace
}  // namespace kiwi::keyspace
