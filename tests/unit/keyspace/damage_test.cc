// Load refuses checkpoints that are damaged, truncated or forged.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "keyspace/blob.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "test_files.h"
#include "workload.h"

namespace kiwi::keyspace {
namespace {

class Damage : public ::testing::Test {
 protected:
  Damage() {
    TestFiles files;
    Keyspace keyspace({.databases = 2, .hash_seed = 3});
    Checkpointer checkpointer(&keyspace, &files, {.written_together_bytes = 1});
    Workload workload(5);
    workload.Steps(keyspace, 290);
    Db db(keyspace, 0, {.now_ms = 1, .log_index = 1000});
    {
      HashWriter writer(db, "table");
      for (int i = 0; i < 600; ++i) writer.Set("field" + std::to_string(i), "value");
    }
    Random random(8);
    std::string incompressible(600'000, 's');
    for (char& c : incompressible) c = static_cast<char>(random.Next());
    StringSet(db, "string", incompressible, kNoExpiry);
    StripeSet all;
    all.AddAll();
    {
      const StripeLock lock(keyspace, all, LockMode::kExclusive);
      checkpointer.Begin({.applied_index = 1000, .host = "host"});
    }
    EXPECT_TRUE(checkpointer.Run().ok());
    const auto file = CheckpointFile::Open(files).value();
    for (uint64_t position = 0;;) {
      blocks_.push_back(file->Read(position, 0).value());
      if (blocks_.back().empty()) break;
      position += blocks_.back().size();
    }
    blocks_.pop_back();
    bytes_ = file->Read(0, ~size_t{0}).value();
  }

  static Status Load(std::string_view bytes, int threads = 2) {
    TestFiles files;
    EXPECT_TRUE(files.Create(kCheckpointName).value()->Append(bytes).ok());
    Keyspace keyspace({.databases = 2});
    Checkpointer checkpointer(&keyspace, &files);
    return checkpointer.Load(threads).status();
  }

  std::vector<std::string> blocks_;
  std::string bytes_;
};

TEST_F(Damage, UndamagedFileLoads) { EXPECT_TRUE(Load(bytes_).ok()); }

TEST_F(Damage, AFlippedBitIsFound) {
  Random random(1);
  for (int i = 0; i < 200; ++i) {
    std::string damaged = bytes_;
    const size_t at = random.Below(damaged.size());
    damaged[at] ^= static_cast<char>(1 << random.Below(8));
    ASSERT_EQ(Load(damaged).code(), StatusCode::kCorruption) << "byte " << at;
  }
}

// Loading also counts the keys, so a run of blocks that no thread takes would fail.
TEST_F(Damage, AnyNumberOfThreadsChecksEveryBlock) {
  for (const int threads : {1, 3, 16}) {
    ASSERT_TRUE(Load(bytes_, threads).ok()) << threads << " threads";
    size_t end = 0;
    for (size_t block = 0; block + 1 < blocks_.size(); ++block) {
      end += blocks_[block].size();
      std::string damaged = bytes_;
      damaged[end - 1] ^= 1;
      ASSERT_EQ(Load(damaged, threads).code(), StatusCode::kCorruption)
          << threads << " threads, block " << block;
    }
  }
}

TEST_F(Damage, AMissingEndIsFound) {
  Random random(2);
  for (int i = 0; i < 50; ++i) {
    ASSERT_EQ(Load(bytes_.substr(0, random.Below(bytes_.size()))).code(), StatusCode::kCorruption);
  }
}

TEST_F(Damage, AMissingOrRepeatedBlockIsFound) {
  ASSERT_GT(blocks_.size(), 8u);
  for (size_t wrong = 0; wrong < blocks_.size(); ++wrong) {
    std::string missing;
    std::string repeated;
    for (size_t i = 0; i < blocks_.size(); ++i) {
      if (i != wrong) missing += blocks_[i];
      repeated += blocks_[i];
      if (i == wrong) repeated += blocks_[i];
    }
    ASSERT_EQ(Load(missing).code(), StatusCode::kCorruption) << "block " << wrong;
    ASSERT_EQ(Load(repeated).code(), StatusCode::kCorruption) << "block " << wrong;
  }
}

// Garbage with valid checksums must not cause a crash, an endless loop or a huge allocation.
TEST_F(Damage, NonsenseIsRefusedOrLoaded) {
  TestFiles files;
  ASSERT_TRUE(files.Create(kCheckpointName).value()->Append(bytes_).ok());
  const auto file = CheckpointFile::Open(files).value();
  const std::vector<CheckpointFile::Run> runs = file->Runs().value();
  Random random(3);
  int refused = 0;
  for (int round = 0; round < 400; ++round) {
    TestFiles changed_files;
    BlockWriter out(changed_files.Create(kCheckpointName).value(), file->id());
    std::string contents;
    ASSERT_TRUE(file->ReadContents(0, &contents).ok());
    ASSERT_TRUE(out.Append(BlockKind::kMeta, contents).ok());
    const size_t wrong = random.Below(runs.size());
    for (size_t run = 0; run < runs.size(); ++run) {
      for (size_t i = 0; i < runs[run].blocks.size(); ++i) {
        ASSERT_TRUE(file->ReadContents(runs[run].blocks[i], &contents).ok());
        if (run == wrong && i == 0) {
          const size_t at = random.Below(std::min<size_t>(contents.size(), 200));
          if (random.OneIn(2)) {
            contents[at] = static_cast<char>(random.Next());
          } else {
            contents.erase(at, 1 + random.Below(8));
          }
        }
        ASSERT_TRUE(out.Append(runs[run].kind, contents, i > 0).ok());
      }
    }
    ASSERT_TRUE(out.Append(BlockKind::kEnd, {}).ok());
    Keyspace keyspace({.databases = 2});
    Checkpointer checkpointer(&keyspace, &changed_files);
    refused += !checkpointer.Load(2).ok();
  }
  EXPECT_GT(refused, 50);
}

TEST_F(Damage, ANewerFormatIsRefusedByName) {
  TestFiles files;
  ASSERT_TRUE(files.Create(kCheckpointName).value()->Append(bytes_).ok());
  std::string contents;
  ASSERT_TRUE(CheckpointFile::Open(files).value()->ReadContents(0, &contents).ok());
  contents[8] = 9;
  TestFiles newer;
  BlockWriter out(newer.Create(kCheckpointName).value(), 1);
  ASSERT_TRUE(out.Append(BlockKind::kMeta, contents).ok());
  const Status status = CheckpointFile::Open(newer).status();
  EXPECT_EQ(status.code(), StatusCode::kSerialization);
  EXPECT_NE(status.message().find("format 9"), std::string_view::npos) << status.ToString();
}

std::unique_ptr<Blob> LoadBlob(uint64_t claimed_size, std::string_view bytes) {
  std::string input;
  PutVarint(&input, claimed_size);
  input.append(bytes);
  ValueSource in([&input](std::string* next) {
    *next = std::exchange(input, {});
    return !next->empty();
  });
  return std::unique_ptr<Blob>(Blob::Load(0, in, [](std::string_view) { return true; }));
}

TEST(BlobLoad, TakesAllBytesOrNone) {
  std::string bytes(9'000'001, '\0');  // The blob grows twice.
  Random random(8);
  for (char& c : bytes) c = static_cast<char>(random.Next());
  const std::unique_ptr<Blob> blob = LoadBlob(bytes.size(), bytes);
  ASSERT_NE(blob, nullptr);
  EXPECT_TRUE(blob->bytes() == bytes);
  EXPECT_EQ(LoadBlob(bytes.size() + 1, bytes), nullptr);
  EXPECT_EQ(LoadBlob(UINT32_MAX, bytes), nullptr);
}

}  // namespace
}  // namespace kiwi::keyspace
