#include "keyspace/uploads.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "keyspace/checkpoint.h"
#include "keyspace/types/string_value.h"
#include "test_files.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kPiece = 300'000;  // not a multiple of Blob::kPieceBytes
constexpr size_t kSize = 5 * kPiece + 17;

std::string Value() {
  std::string value(kSize, '\0');
  for (size_t i = 0; i < kSize; ++i) value[i] = static_cast<char>('a' + i / 1000 % 26);
  return value;
}

class Store {
 public:
  Store() : keyspace({.hash_seed = 7}) { all_.AddAll(); }

  // Sends the pieces that begin in [from, to).
  void Send(size_t from, size_t to) {
    const StripeLock lock(keyspace, all_, LockMode::kExclusive);
    const std::string value = Value();
    for (size_t at = from; at < std::min(to, kSize); at += kPiece) {
      const std::string_view bytes = std::string_view(value).substr(at, kPiece);
      EXPECT_EQ(keyspace.uploads().Append({"id", kSize, at, bytes}, kNowMs), at + bytes.size());
    }
  }
  uint64_t Append(uint64_t offset, std::string_view bytes, int64_t now_ms = kNowMs) {
    const StripeLock lock(keyspace, all_, LockMode::kExclusive);
    return keyspace.uploads().Append({"id", kSize, offset, bytes}, now_ms);
  }
  // Runs SET with the upload as the value. Returns false if the upload is incomplete.
  bool Set(const std::string& key) {
    const StripeLock lock(keyspace, all_, LockMode::kExclusive);
    Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = 1});
    Uploads::Loan loan(keyspace);
    size_t size = 0;
    const char* const bytes = loan.Take("id", &size);
    if (bytes == nullptr) return false;
    StringSet(db, key, {bytes, size}, kNoExpiry);
    StringScratch scratch;
    EXPECT_EQ(StringBytes(*db.Find(key), scratch).data(), bytes) << "the value was copied";
    return true;
  }
  std::string Get(const std::string& key) {
    const StripeLock lock(keyspace, all_, LockMode::kShared);
    const Db db(keyspace, 0, {.now_ms = kNowMs});
    StringScratch scratch;
    const Object* const object = db.Find(key);
    return object == nullptr ? "" : std::string(StringBytes(*object, scratch));
  }
  void Begin(Checkpointer& checkpointer) {
    const StripeLock lock(keyspace, all_, LockMode::kExclusive);
    checkpointer.Begin({.applied_index = 1});
  }
  std::vector<std::string> Abandoned(int64_t now_ms) {
    std::vector<std::string> ids;
    const StripeLock lock(keyspace, all_, LockMode::kShared);
    for (int stripe = 0; stripe < kStripeCount; ++stripe) {
      keyspace.uploads().FindAbandoned(stripe, now_ms, &ids);
    }
    return ids;
  }

  static constexpr int64_t kNowMs = 1000;
  Keyspace keyspace;

 private:
  StripeSet all_;
};

TEST(Uploads, BecomeTheValueWithoutACopy) {
  Store store;
  const uint64_t before = store.keyspace.memory_bytes();
  store.Send(0, kSize);
  EXPECT_EQ(store.keyspace.memory_bytes(), before + kSize);
  ASSERT_TRUE(store.Set("key"));
  EXPECT_EQ(store.Get("key"), Value());
  EXPECT_FALSE(store.Set("other")) << "the upload is gone";
}

TEST(Uploads, OutOfOrderPiecesAreIgnored) {
  Store store;
  EXPECT_EQ(store.Append(kPiece, "gap"), 0u);
  store.Send(0, 2 * kPiece);
  EXPECT_EQ(store.Append(0, "again"), 2 * kPiece);
  EXPECT_EQ(store.Append(3 * kPiece, "gap"), 2 * kPiece);
  EXPECT_EQ(store.Append(2 * kPiece, std::string(kSize, 'x')), 2 * kPiece) << "too much";
  EXPECT_FALSE(store.Set("key")) << "it is incomplete";
  store.Send(2 * kPiece, kSize);
  ASSERT_TRUE(store.Set("key"));
  EXPECT_EQ(store.Get("key"), Value());
}

TEST(Uploads, ResumeFromCheckpoint) {
  TestFiles files;
  Store store;
  Checkpointer checkpointer(&store.keyspace, &files);
  store.Send(0, 2 * kPiece);
  store.Begin(checkpointer);
  store.Send(2 * kPiece, kSize);
  ASSERT_TRUE(store.Set("key"));  // while the checkpoint still has to write the first pieces
  ASSERT_TRUE(checkpointer.Run().ok());

  Store loaded;
  Checkpointer loader(&loaded.keyspace, &files);
  const Result<CheckpointMeta> meta = loader.Load(2);
  ASSERT_TRUE(meta.ok()) << meta.status().ToString();
  EXPECT_EQ(loaded.Get("key"), "");
  // A snapshot that is installed replaces the uploads as well.
  Store other;
  other.Send(0, kPiece);
  {
    StripeSet all;
    all.AddAll();
    const StripeLock lock(other.keyspace, all, LockMode::kExclusive);
    other.keyspace.TakeContents(loaded.keyspace);
  }
  other.Send(2 * kPiece, kSize);
  ASSERT_TRUE(other.Set("key"));
  EXPECT_EQ(other.Get("key"), Value());
  EXPECT_EQ(other.keyspace.Digest(0), store.keyspace.Digest(0));
}

TEST(Uploads, AbandonedOnesAreFoundAndDropped) {
  Store store;
  const uint64_t before = store.keyspace.memory_bytes();
  store.Send(0, kPiece);
  EXPECT_TRUE(store.Abandoned(Store::kNowMs + Uploads::kPatienceMs).empty());
  EXPECT_EQ(store.Abandoned(Store::kNowMs + Uploads::kPatienceMs + 1),
            std::vector<std::string>{"id"});
  {
    StripeSet all;
    all.AddAll();
    const StripeLock lock(store.keyspace, all, LockMode::kExclusive);
    EXPECT_TRUE(store.keyspace.uploads().Drop("id"));
    EXPECT_FALSE(store.keyspace.uploads().Drop("id"));
  }
  EXPECT_EQ(store.keyspace.memory_bytes(), before);
}

TEST(Uploads, EmptyPieceKeepsUploadAlive) {
  Store store;
  store.Send(0, kSize);
  EXPECT_EQ(store.Append(0, "", Store::kNowMs + 1), kSize);
  EXPECT_TRUE(store.Abandoned(Store::kNowMs + Uploads::kPatienceMs + 1).empty());
}

TEST(Uploads, StringKeepsLentInputThatItNearlyFills) {
  Keyspace keyspace({.hash_seed = 7});
  const StripeLock lock(keyspace, StripeSet::All(), LockMode::kExclusive);
  Db db(keyspace, 0, {.log_index = 1});
  const auto input = std::make_shared<const std::string>(100'300, 'x');
  const std::string_view value = std::string_view(*input).substr(40, 100'000);
  {
    Uploads::Loan loan(keyspace);
    loan.LendInput({input, *input});
    StringSet(db, "fills", value, kNoExpiry);
    StringSet(db, "half", value.substr(50'000), kNoExpiry);
  }
  StringScratch scratch;
  EXPECT_EQ(StringBytes(*db.Find("fills"), scratch).data(), value.data());
  EXPECT_EQ(input.use_count(), 2);

  StringSetRange(db, "fills", 0, "y");
  EXPECT_EQ(StringBytes(*db.Find("fills"), scratch).substr(0, 2), "yx");
  EXPECT_EQ(value.front(), 'x');
  EXPECT_EQ(input.use_count(), 1);
}

}  // namespace
}  // namespace kiwi::keyspace
