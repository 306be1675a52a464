#include "keyspace/metadata.h"

#include <gtest/gtest.h>

#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "test_files.h"

namespace kiwi::keyspace {
namespace {

class Told final : public MetadataListener {
 public:
  void OnMetadataChanged(std::string_view name, const std::string* text) override {
    events.push_back(std::string(name) + "=" + (text == nullptr ? "(removed)" : *text));
  }
  void OnMetadataReplaced() override { events.emplace_back("replaced"); }
  std::vector<std::string> events;
};

std::vector<std::string> Names(const Metadata& metadata, std::string_view prefix) {
  std::vector<std::string> names;
  metadata.ForEach(prefix,
                   [&](std::string_view name, const Metadata::Text&) { names.emplace_back(name); });
  return names;
}

TEST(Metadata, SetFindRemove) {
  Metadata metadata;
  Told told;
  metadata.AddListener(&told);
  metadata.Set("user:bob", "1");
  metadata.Set("user:alice", "2");
  metadata.Set("users", "3");
  metadata.Set("user:bob", "4");
  ASSERT_NE(metadata.Find("user:bob"), nullptr);
  EXPECT_EQ(*metadata.Find("user:bob"), "4");
  EXPECT_EQ(Names(metadata, "user:"), (std::vector<std::string>{"user:alice", "user:bob"}));
  EXPECT_TRUE(metadata.Remove("user:bob"));
  EXPECT_FALSE(metadata.Remove("user:bob"));
  EXPECT_EQ(metadata.Find("user:bob"), nullptr);
  EXPECT_EQ(told.events, (std::vector<std::string>{"user:bob=1", "user:alice=2", "users=3",
                                                   "user:bob=4", "user:bob=(removed)"}));
}

TEST(Metadata, DamagedItemsAreRefused) {
  Metadata metadata;
  metadata.Set("a", "text");
  const std::string encoded = Metadata::Encode(metadata.Freeze());
  for (size_t size = 1; size < encoded.size(); ++size) {
    EXPECT_FALSE(Metadata().Load(encoded.substr(0, size)).ok()) << size;
  }
  EXPECT_FALSE(Metadata().Load(encoded + encoded).ok()) << "one name twice";
  EXPECT_TRUE(Metadata().Load(encoded).ok());
}

// A checkpoint holds the metadata items as of its start, whatever their number.
TEST(Metadata, CheckpointsContainItems) {
  TestFiles files;
  const std::string large(300'000, 'x');
  Keyspace keyspace(KeyspaceOptions{.hash_seed = 7});
  Checkpointer checkpointer(&keyspace, &files);
  ASSERT_TRUE(checkpointer.Load(1).ok());
  keyspace.metadata().Set("user:alice", "1");
  keyspace.metadata().Set("large", large);
  checkpointer.Begin({.applied_index = 5});
  keyspace.metadata().Set("user:alice", "2");
  ASSERT_TRUE(checkpointer.Run().ok());

  Keyspace loaded(KeyspaceOptions{.hash_seed = 1});
  Checkpointer loader(&loaded, &files);
  ASSERT_TRUE(loader.Load(2).ok());
  EXPECT_EQ(*loaded.metadata().Find("user:alice"), "1");
  EXPECT_EQ(*loaded.metadata().Find("large"), large);

  Told told;  // A snapshot replaces all metadata items.
  keyspace.metadata().AddListener(&told);
  keyspace.metadata().Set("user:bob", "3");
  checkpointer.TakeOver(loader);
  EXPECT_EQ(*keyspace.metadata().Find("user:alice"), "1");
  EXPECT_EQ(keyspace.metadata().Find("user:bob"), nullptr);
  EXPECT_EQ(told.events.back(), "replaced");
}

}  // namespace
}  // namespace kiwi::keyspace
