#include "raft/node/entry_codec.h"

#include <gtest/gtest.h>

#include "base/random.h"

namespace kiwi::raft {
namespace {

std::string SomeRecords() {
  std::string out;
  const std::vector<std::string_view> set = {"SET", "key", std::string_view("a\0b", 3)};
  AppendCommand(3, set, &out);
  const Watches watches = {
      .since = 77,
      .keys = {{.db = 1, .existed = true, .key = "w"}, {.db = 0, .existed = false, .key = ""}}};
  AppendTransactionHeader(watches, 2, &out);
  AppendCommandBody(0, std::vector<std::string_view>{"INCR", "n"}, &out);
  AppendCommandBody(5, set, &out);
  return out;
}

TEST(EntryCodec, RoundTripsEnvelopeAndRecords) {
  std::string entry;
  AppendEnvelope({.time = {1234567890123, -86400000}, .seed = 42}, &entry);
  entry += SomeRecords();

  std::string_view in = entry;
  Envelope envelope;
  ASSERT_TRUE(ReadEnvelope(&in, &envelope).ok());
  EXPECT_EQ(envelope.feature_level, kBaseFeatureLevel);
  EXPECT_EQ(envelope.time, (EntryTime{1234567890123, -86400000}));
  EXPECT_EQ(envelope.seed, 42u);

  RecordReader reader;
  ASSERT_TRUE(reader.Next(&in));
  EXPECT_EQ(reader.kind(), RecordKind::kCommand);
  EXPECT_EQ(reader.command().db, 3u);
  ASSERT_EQ(reader.command().args.size(), 3u);
  EXPECT_EQ(reader.command().args[2], std::string_view("a\0b", 3));

  ASSERT_TRUE(reader.Next(&in));
  ASSERT_EQ(reader.kind(), RecordKind::kTransaction);
  const TransactionRecord& transaction = reader.transaction();
  ASSERT_EQ(transaction.watches.keys.size(), 2u);
  EXPECT_EQ(transaction.watches.since, 77u);
  EXPECT_TRUE(transaction.watches.keys[0].existed);
  EXPECT_FALSE(transaction.watches.keys[1].existed);
  ASSERT_EQ(transaction.command_count, 2u);
  EXPECT_EQ(transaction.commands[0].args[0], "INCR");
  EXPECT_EQ(transaction.commands[1].db, 5u);

  EXPECT_FALSE(reader.Next(&in));
  EXPECT_TRUE(reader.status().ok());
}

TEST(EntryCodec, RoundTripsTraces) {
  std::string entry;
  AppendEnvelope({.seed = 42, .traces = {{.node = 2, .id = "order-17"}, {.node = 3, .id = "x"}}},
                 &entry);
  const size_t envelope_bytes = entry.size();
  entry += SomeRecords();
  std::string_view in = entry;
  Envelope envelope;
  ASSERT_TRUE(ReadEnvelope(&in, &envelope).ok());
  ASSERT_EQ(envelope.traces.size(), 2u);
  EXPECT_EQ(envelope.traces[0].node, 2u);
  EXPECT_EQ(envelope.traces[0].id, "order-17");
  EXPECT_EQ(envelope.traces[1].id, "x");
  EXPECT_EQ(in, SomeRecords());
  for (size_t cut = 0; cut < envelope_bytes; ++cut) {
    in = std::string_view(entry).substr(0, cut);
    EXPECT_FALSE(ReadEnvelope(&in, &envelope).ok()) << "cut at " << cut;
  }
}

TEST(EntryCodec, TruncatedEntryIsAnError) {
  const std::string records = SomeRecords();
  // A cut is valid only at a record boundary.
  std::string first;
  AppendCommand(3, std::vector<std::string_view>{"SET", "key", std::string_view("a\0b", 3)},
                &first);
  for (size_t cut = 1; cut < records.size(); ++cut) {
    std::string_view in = std::string_view(records).substr(0, cut);
    RecordReader reader;
    while (reader.Next(&in)) {
    }
    EXPECT_EQ(reader.status().ok(), cut == first.size()) << "cut at " << cut;
  }
}

TEST(EntryCodec, RefusesNewerVersions) {
  std::string entry;
  AppendEnvelope({}, &entry);
  Envelope envelope;
  std::string newer = entry;
  newer[0] = kTracedEnvelope + 1;
  std::string_view in = newer;
  EXPECT_EQ(ReadEnvelope(&in, &envelope).code(), StatusCode::kSerialization);

  in = {};
  EXPECT_EQ(ReadEnvelope(&in, &envelope).code(), StatusCode::kSerialization);
}

TEST(EntryCodec, GuardCoversFollowingRecords) {
  std::string bytes;
  AppendGuard({.user = "app", .digest = 42}, &bytes);
  bytes += SomeRecords();
  SealGuard(&bytes);
  std::string_view in = bytes;
  RecordReader reader;
  ASSERT_TRUE(reader.Next(&in));
  ASSERT_EQ(reader.kind(), RecordKind::kGuard);
  EXPECT_EQ(reader.guard().user, "app");
  EXPECT_EQ(reader.guard().digest, 42u);
  EXPECT_EQ(reader.guard().length, SomeRecords().size());
  EXPECT_EQ(in, SomeRecords());

  in = std::string_view(bytes).substr(0, bytes.size() - 1);
  EXPECT_FALSE(reader.Next(&in));
  EXPECT_FALSE(reader.status().ok());
}

TEST(EntryCodec, SplicedArgumentsEncodeLikeCopiedOnes) {
  const std::string large(4096, 'x');
  const std::vector<std::string_view> args = {"MSET", "a", large, "b", "small", "c", large};
  std::string copied;
  AppendGuard({.user = "app"}, &copied);
  std::string buffer = copied;
  AppendCommand(3, args, &copied);
  SealGuard(&copied);

  Splices splices;
  AppendCommand(3, args, &buffer, &splices);
  SealGuard(&buffer, splices.bytes());
  EXPECT_EQ(splices.bytes(), 2 * large.size());
  std::string joined;
  splices.Join(buffer, &joined);
  EXPECT_EQ(joined, copied);
}

TEST(EntryCodec, HandlesRandomBytes) {
  Random random(7);
  const std::string records = SomeRecords();
  for (int round = 0; round < 20'000; ++round) {
    std::string bytes = records;
    for (int i = 0; i < 3; ++i) {
      bytes[random.Below(bytes.size())] = static_cast<char>(random.Next());
    }
    std::string_view in = bytes;
    RecordReader reader;
    while (reader.Next(&in)) {
      for (const std::string_view arg : reader.command().args) {
        if (reader.kind() == RecordKind::kCommand) {
          EXPECT_LE(arg.size(), bytes.size()) << "round " << round;
        }
      }
    }
  }
}

}  // namespace
}  // namespace kiwi::raft
