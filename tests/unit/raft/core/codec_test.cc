// Tests that messages and membership changes round-trip, and that damaged ones are rejected.
#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "base/random.h"
#include "raft/core/message.h"

namespace kiwi::raft {
namespace {

Membership SampleConf() {
  Membership conf;
  conf.voters = {1, 2, 300};
  conf.learners = {7};
  conf.voters_outgoing = {1, 2, 4};
  conf.learners_next = {4};
  conf.auto_leave = true;
  conf.index = 1000;
  conf.voters_term = 12;
  conf.shard = 5;
  conf.generation = 1ULL << 40;
  conf.cluster_id = ~0ULL;
  conf.last_id = 301;
  conf.members = {{.id = 1, .raft_host = "10.0.0.1", .raft_port = 7001},
                  {.id = 300,
                   .raft_host = "::1",
                   .raft_port = 65535,
                   .client_host = "kiwi.example",
                   .client_port = 6379,
                   .disk_id = 1ULL << 63,
                   .feature_level = 2}};
  return conf;
}

ConfChange SampleChange() {
  ConfChange change;
  change.transition = ConfChangeTransition::kJointExplicit;
  change.steps = {{ConfChangeType::kAddVoter, 5}, {ConfChangeType::kRemove, 1ULL << 60}};
  change.members = {{.id = 5, .raft_host = "10.0.0.5", .raft_port = 7005, .disk_id = 9}};
  return change;
}

Message SampleMessage() {
  Message m;
  m.type = MessageType::kSnapshot;
  m.from = 1;
  m.to = ~0ULL;
  m.term = 12;
  m.index = 34;
  m.log_term = 11;
  m.commit = 33;
  m.reject = true;
  m.reject_hint = 17;
  m.promise_ms = 270;
  m.context = 1ULL << 63;
  m.force = true;
  m.set_snapshot({30, 10, SampleConf()});
  m.entries.push_back({.term = 11, .index = 35, .data = nullptr});
  m.entries.push_back({.term = 12,
                       .index = 36,
                       .type = EntryType::kConfChange,
                       .data = std::make_shared<const std::string>(EncodeConfChange({}))});
  m.entries.push_back(
      {.term = 12, .index = 37, .data = std::make_shared<const std::string>(100000, 'v')});
  return m;
}

std::string Encoded(const Message& m) {
  std::string bytes;
  EncodeMessage(m, &bytes);
  return bytes;
}

TEST(CodecTest, RoundTripsMessages) {
  const Message m = SampleMessage();
  const auto back = DecodeMessage(Encoded(m));
  ASSERT_TRUE(back.ok()) << back.status().ToString();
  EXPECT_EQ(back->type, m.type);
  EXPECT_EQ(back->to, m.to);
  EXPECT_EQ(back->context, m.context);
  EXPECT_EQ(back->promise_ms, m.promise_ms);
  EXPECT_EQ(back->snapshot(), m.snapshot());
  EXPECT_TRUE(back->reject && back->force);
  ASSERT_EQ(back->entries.size(), 3u);
  EXPECT_EQ(back->entries[1].type, EntryType::kConfChange);
  EXPECT_EQ(back->entries[2].bytes(), m.entries[2].bytes());
  EXPECT_EQ(Encoded(*back), Encoded(m));
}

TEST(CodecTest, RoundTripsMemberships) {
  EXPECT_EQ(*DecodeConfChange(EncodeConfChange(SampleChange())), SampleChange());
  EXPECT_EQ(Decode<Membership>(Encode(SampleConf())), SampleConf());
}

TEST(CodecTest, RefusesInvalidChanges) {
  const ConfChange changes[] = {
      {.transition = ConfChangeTransition{3}},         {.steps = {{ConfChangeType{4}, 1}}},
      {.steps = {{ConfChangeType::kRemove, kNoNode}}}, {.members = {{.id = kNoNode}}},
      {.members = {{.id = 1, .raft_port = 65536}}},    {.members = {{.id = 1, .client_port = -1}}}};
  for (const ConfChange& change : changes)
    EXPECT_EQ(DecodeConfChange(EncodeConfChange(change)).status().code(), StatusCode::kCorruption);
}

TEST(CodecTest, RefusesNewerVersion) {
  std::string bytes = Encoded(SampleMessage());
  bytes[0] = 9;
  const auto back = DecodeMessage(bytes);
  EXPECT_EQ(back.status().code(), StatusCode::kSerialization);
  EXPECT_NE(back.status().message().find("version 9"), std::string::npos);
}

TEST(CodecTest, DetectsFlippedBitsAndTruncation) {
  Message m = SampleMessage();
  m.entries.pop_back();
  const std::string good = Encoded(m);
  const std::string change = EncodeConfChange(SampleChange());
  for (size_t bit = 0; bit < good.size() * 8; ++bit) {
    std::string bad = good;
    bad[bit / 8] = static_cast<char>(bad[bit / 8] ^ (1 << (bit % 8)));
    EXPECT_FALSE(DecodeMessage(bad).ok()) << bit;
  }
  for (size_t size = 0; size < good.size(); ++size) {
    EXPECT_FALSE(DecodeMessage(std::string_view(good).substr(0, size)).ok()) << size;
  }
  for (size_t bit = 0; bit < change.size() * 8; ++bit) {
    std::string bad = change;
    bad[bit / 8] = static_cast<char>(bad[bit / 8] ^ (1 << (bit % 8)));
    EXPECT_FALSE(DecodeConfChange(bad).ok()) << bit;
  }
  EXPECT_FALSE(DecodeConfChange(change + "x").ok());
}

// A hostile peer can compute checksums, so the decoder must also validate the contents.
TEST(CodecTest, SurvivesRandomBytesWithValidChecksum) {
  Random random(7);
  const std::string good = Encoded(SampleMessage()).substr(0, 120);
  for (int round = 0; round < 20000; ++round) {
    std::string body = good.substr(0, random.Below(good.size()));
    if (body.empty()) continue;
    for (uint64_t flips = random.Below(6); flips > 0; --flips) {
      body[random.Below(body.size())] = static_cast<char>(random.Next());
    }
    body[0] = 1;
    std::string whole = body;
    PutFixed<uint64_t>(&whole, Checksum64(body));
    (void)DecodeMessage(whole);
    (void)DecodeConfChange(whole);
    (void)Decode<Membership>(body);
  }
}

TEST(CodecTest, RefusesInvalidMembership) {
  for (const Membership& conf :
       {Membership{.voters = {2, 1}}, Membership{.voters = {1, 1}}, Membership{.learners = {1}},
        Membership{.voters = {1}, .learners = {1}}, Membership{.voters = {1}, .learners_next = {2}},
        Membership{.voters = {1}, .auto_leave = true}, Membership{.voters = {0}},
        Membership{.voters = {1}, .last_id = 1, .members = {{.id = 2}}},
        Membership{.voters = {1}, .last_id = 2, .members = {{.id = 2}, {.id = 1}}}}) {
    EXPECT_FALSE(Decode<Membership>(Encode(conf)));
  }
}

}  // namespace
}  // namespace kiwi::raft
