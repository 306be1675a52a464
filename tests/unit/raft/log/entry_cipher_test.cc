#include "raft/log/entry_cipher.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "raft/log/open_log.h"
#include "testing/temp_dir.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kSealedDiskId = 7;

std::shared_ptr<storage::Keyring> TestKeyring(std::initializer_list<char> digits) {
  std::string text;
  for (const char digit : digits) text += digit == '-' ? "none " : std::string(64, digit) + " ";
  return storage::Keyring::Parse(text).value();
}

Entry SecretEntry(LogIndex index) {
  return {.term = 1,
          .index = index,
          .data = std::make_shared<const std::string>("secret " + std::to_string(index))};
}

Entry SealedSecret(EntrySealer& sealer) {
  Entry entry = SecretEntry(5);
  EXPECT_TRUE(sealer.Seal(kSealedDiskId, {&entry, 1}).ok());
  return entry;
}

TEST(EntryCipher, TheSameEntryNeverGetsTheSameCiphertext) {
  const auto keys = TestKeyring({'a'});
  EntrySealer sealer(keys.get());
  EntrySealer restarted(keys.get());
  const auto tail = [](const Entry& entry) { return entry.data->substr(entry.data->size() - 24); };
  const std::string first = tail(SealedSecret(sealer));
  EXPECT_NE(first, tail(SealedSecret(sealer)));
  EXPECT_NE(first, tail(SealedSecret(restarted)));
}

TEST(EntryCipher, AlteredAndMovedEntriesAreRefused) {
  const auto keys = TestKeyring({'a'});
  EntrySealer sealer(keys.get());
  const Entry sealed = SealedSecret(sealer);
  const auto unseal = [&](Entry entry, uint64_t disk_id = kSealedDiskId) {
    return EntryUnsealer(keys.get()).Unseal(disk_id, &entry).code();
  };
  ASSERT_EQ(unseal(sealed), StatusCode::kOk);
  EXPECT_EQ(unseal(sealed, kSealedDiskId + 1), StatusCode::kCorruption);
  EXPECT_EQ(unseal({2, 5, sealed.type, sealed.data}), StatusCode::kCorruption);
  EXPECT_EQ(unseal({1, 6, sealed.type, sealed.data}), StatusCode::kCorruption);
  EXPECT_EQ(unseal(SecretEntry(5)), StatusCode::kCorruption);
  for (size_t at = 0; at < sealed.bytes().size(); ++at) {
    std::string bytes(sealed.bytes());
    bytes[at] ^= 1;
    EXPECT_NE(unseal({1, 5, sealed.type, std::make_shared<const std::string>(bytes)}),
              StatusCode::kOk);
  }
}

class SealedLogTest : public ::testing::TestWithParam<std::string> {
 protected:
  Result<std::unique_ptr<DurableLog>> Open(std::shared_ptr<const storage::Keyring> keys) const {
    OpenLogOptions options;
    options.backend.name = GetParam();
    options.backend.path = dir_.path();
    options.cache_bytes = 0;
    options.segment_bytes = 64 << 10;
    options.keys = std::move(keys);
    return OpenLog(options);
  }

 private:
  kiwi::testing::TempDir dir_;
};

TEST_P(SealedLogTest, RenewMovesTheRemainingEntriesToTheCurrentKey) {
  {
    const auto keys = TestKeyring({'-'});
    const auto log = Open(keys).value();
    ASSERT_TRUE(log->Append({SecretEntry(1), SecretEntry(2)}).ok());
    keys->Replace(*TestKeyring({'a', '-'}));
    ASSERT_TRUE(log->Append({SecretEntry(3), SecretEntry(4)}).ok());
  }
  EXPECT_EQ(Open(TestKeyring({'b', '-'})).status().code(), StatusCode::kConfig);
  EXPECT_EQ(Open(TestKeyring({'a'})).status().code(), StatusCode::kCorruption);
  SnapshotMeta checkpoint{.index = 1, .term = 1, .membership = {}};
  checkpoint.membership.voters = {1};
  ASSERT_TRUE(Open(TestKeyring({'b', 'a', '-'})).value()->Renew(checkpoint).ok());

  const std::vector<Entry> entries =
      Open(TestKeyring({'b'})).value()->Entries(2, 5, kNoLimit).value();
  ASSERT_EQ(entries.size(), 3u);
  for (const Entry& entry : entries) {
    EXPECT_EQ(entry.type, EntryType::kNormal);
    EXPECT_EQ(entry.bytes(), SecretEntry(entry.index).bytes());
  }
}

INSTANTIATE_TEST_SUITE_P(Engines, SealedLogTest,
                         ::testing::Values("segments", "rocksdb", "leveldb"));

}  // namespace
}  // namespace kiwi::raft
