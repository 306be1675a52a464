#include <gtest/gtest.h>

#include <cstdint>
#include <optional>
#include <string>
#include <tuple>
#include <variant>
#include <vector>

#include "base/fields.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"
#include "commands/shared_state.h"
#include "keyspace/metadata.h"

namespace kiwi::shards {
namespace {

struct OlderSample {
  int number = 0;
  std::optional<std::string> text;

  static auto Fields(auto& s) { return std::tie(s.number, s.text); }
};

struct NewerSample {
  int number = 0;
  std::optional<std::string> text;
  std::vector<SlotRange> ranges;
  uint8_t limit = 9;

  static auto Fields(auto& s) { return std::tie(s.number, s.text, s.ranges, s.limit); }
  bool operator==(const NewerSample&) const = default;
};

NewerSample FullSample() { return {-5, std::string("a\0b", 3), {{1, 2}, {7, 7}}, 255}; }

TEST(Codec, RoundTrips) { EXPECT_TRUE(Decode<NewerSample>(Encode(FullSample())) == FullSample()); }

TEST(Codec, OlderAndNewerBuildsInteroperate) {
  EXPECT_EQ(Decode<OlderSample>(Encode(FullSample())).value().text, FullSample().text);
  const NewerSample newer = Decode<NewerSample>(Encode(OlderSample{3, {}})).value();
  EXPECT_EQ(newer.number, 3);
  EXPECT_EQ(newer.limit, 9);
}

TEST(Codec, KeepsTheAlternativeOfAVariantAndRefusesUnknownOnes) {
  using Older = std::variant<int, std::string>;
  using Newer = std::variant<int, std::string, SlotRange>;
  EXPECT_EQ(Decode<Older>(Encode(Newer("text"))), Older("text"));
  EXPECT_EQ(Decode<Older>(Encode(Newer(-5))), Older(-5));
  EXPECT_FALSE(Decode<Older>(Encode(Newer(SlotRange{1, 2}))));
  EXPECT_FALSE(Decode<Newer>(Encode(Newer(SlotRange{2, 1}))));
}

TEST(Codec, RefusesTruncatedAndTrailingBytes) {
  const std::string bytes = Encode(FullSample());
  for (size_t size = 0; size < bytes.size(); ++size)
    EXPECT_FALSE(Decode<NewerSample>(bytes.substr(0, size))) << size;
  EXPECT_FALSE(Decode<NewerSample>(bytes + "x"));
}

TEST(Codec, RefusesValuesThatDoNotFit) {
  EXPECT_FALSE(Decode<uint8_t>(Encode(256U)));
  EXPECT_FALSE(Decode<bool>(Encode(2U)));
  EXPECT_FALSE(Decode<int>(Encode(INT64_MIN)));
  EXPECT_FALSE(Decode<std::vector<std::string>>(Encode(UINT64_MAX)));
}

TEST(Codec, RefusesInvalidSlots) {
  using Ranges = std::vector<SlotRange>;
  EXPECT_FALSE(Decode<SlotRange>(Encode(SlotRange{2, 1})));
  EXPECT_FALSE(Decode<SlotRange>(Encode(SlotRange{0, kSlotCount})));
  EXPECT_TRUE(Decode<SlotSet>(Encode(Encode(Ranges{{0, 1}, {3, 4}}))));
  EXPECT_FALSE(Decode<SlotSet>(Encode(Encode(Ranges{{0, 1}, {2, 4}}))));
  EXPECT_FALSE(Decode<SlotMap>(Encode(Encode(std::vector<SlotMap::Run>{{{0, 9}, 1, 1}}))));
}

// The commands may not include this folder, so they decode the shard's id from the metadata item
// themselves. Only the first shard starts with a shared version of 1.
TEST(ShardItem, CommandsRecognizeTheFirstShard) {
  for (const ShardId id : {kNoShard, kFirstShard, kFirstShard + 1}) {
    ShardState state;
    state.id = id;
    keyspace::Metadata metadata;
    metadata.Set(commands::kShardItem, Encode(state));
    EXPECT_EQ(commands::SharedVersion(metadata), id == kFirstShard ? 1u : 0u) << id;
  }
}

}  // namespace
}  // namespace kiwi::shards
