// A checkpoint is copied to another node block by block, and replaces its state.
#include <gtest/gtest.h>

#include <atomic>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "changed_since.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/impl.h"
#include "storage/fs/files.h"
#include "workload.h"

namespace kiwi::keyspace {
namespace {

constexpr KeyspaceOptions kSnapshotOptions = {.databases = 2, .hash_seed = 7};
constexpr size_t kChunkBytes = 512;

std::unique_ptr<storage::Files> Memory() { return storage::OpenMemoryFiles(); }

// A keyspace with its checkpoints.
struct Sender {
  explicit Sender(storage::Files* f) : files(f) { EXPECT_TRUE(checkpointer.Load(1).ok()); }

  void Begin(uint64_t index) {
    StripeSet all;
    all.AddAll();
    const StripeLock lock(keyspace, all, LockMode::kExclusive);
    checkpointer.Begin({.applied_index = index, .host = "host " + std::to_string(index)});
  }
  void Checkpoint(uint64_t index) {
    Begin(index);
    ASSERT_TRUE(checkpointer.Run().ok());
  }

  storage::Files* files;
  Keyspace keyspace{kSnapshotOptions};
  Checkpointer checkpointer{&keyspace, files, {.written_together_bytes = 1}};
};

std::vector<std::string> AllChunks(const CheckpointFile& file) {
  std::vector<std::string> chunks;
  for (uint64_t position = 0;;) {
    Result<std::string> chunk = file.Read(position, kChunkBytes);
    EXPECT_TRUE(chunk.ok()) << chunk.status().ToString();
    if (!chunk.ok() || chunk->empty()) return chunks;
    position += chunk->size();
    chunks.push_back(std::move(*chunk));
  }
}

// Returns the picture of the keyspace that a restart would load.
std::string LoadedPicture(storage::Files& files, CheckpointMeta* meta = nullptr) {
  Keyspace keyspace(KeyspaceOptions{.databases = 2});
  Checkpointer checkpointer(&keyspace, &files);
  const Result<CheckpointMeta> loaded = checkpointer.Load(2);
  EXPECT_TRUE(loaded.ok()) << loaded.status().ToString();
  if (meta != nullptr && loaded.ok()) *meta = *loaded;
  return Picture(keyspace);
}

void Send(const CheckpointFile& file, storage::Files& to) {
  CheckpointCopy copy(&to);
  for (const std::string& chunk : AllChunks(file)) {
    const Status status = copy.Write(chunk);
    ASSERT_TRUE(status.ok()) << status.ToString();
  }
  ASSERT_TRUE(copy.complete());
  ASSERT_TRUE(copy.Finish().ok());
}

class Snapshot : public ::testing::Test {
 protected:
  Snapshot() {
    workload_.Steps(sender_.keyspace, 1500);
    sender_.Checkpoint(1500);
    source_ = CheckpointFile::Open(*from_).value();
    chunks_ = AllChunks(*source_);
  }

  std::unique_ptr<storage::Files> from_ = Memory();
  Sender sender_{from_.get()};
  Workload workload_{9};
  std::unique_ptr<CheckpointFile> source_;
  std::vector<std::string> chunks_;
};

TEST_F(Snapshot, IsUnaffectedByLaterCheckpoints) {
  const auto to = Memory();
  const std::string at_checkpoint = Picture(sender_.keyspace);
  CheckpointCopy copy(to.get());
  for (uint64_t round = 0; !copy.complete(); ++round) {
    ASSERT_TRUE(copy.Write(source_->Read(copy.position(), kChunkBytes).value()).ok());
    if (round % 4 != 0) continue;
    workload_.Steps(sender_.keyspace, 100);
    sender_.Checkpoint(2000 + round);
  }
  ASSERT_TRUE(copy.Finish().ok());
  CheckpointMeta meta;
  EXPECT_EQ(LoadedPicture(*to, &meta), at_checkpoint);
  EXPECT_EQ(meta.applied_index, 1500u);
  EXPECT_EQ(meta.host, "host 1500");
}

TEST_F(Snapshot, ChunksAreEqualForAllReaders) {
  ASSERT_GT(chunks_.size(), 20u);
  std::vector<uint64_t> positions(1, 0);
  for (const std::string& chunk : chunks_) positions.push_back(positions.back() + chunk.size());
  Random random(1);
  for (int i = 0; i < 200; ++i) {
    const size_t n = random.Below(chunks_.size());
    EXPECT_EQ(source_->Read(positions[n], kChunkBytes).value(), chunks_[n]);
  }
  EXPECT_EQ(source_->Read(positions.back(), kChunkBytes).value(), "");
  EXPECT_EQ(source_->Read(positions[3] + 1, 1).status().code(), StatusCode::kInvalidArgument);
}

TEST_F(Snapshot, ResumesAfterDamagedRepeatedAndForeignChunks) {
  const auto to = Memory();
  CheckpointCopy copy(to.get());
  const auto other_files = Memory();
  Sender other(other_files.get());
  Workload same(9);
  same.Steps(other.keyspace, 1500);
  other.Checkpoint(1500);
  const std::vector<std::string> strange = AllChunks(*CheckpointFile::Open(*other_files).value());
  for (size_t i = 0; i < chunks_.size(); ++i) {
    const uint64_t position = copy.position();
    std::string damaged = chunks_[i];
    damaged[(i * 37) % damaged.size()] ^= 0x10;
    EXPECT_FALSE(copy.Write(damaged).ok());
    EXPECT_FALSE(copy.Write(chunks_[i].substr(0, chunks_[i].size() - 1)).ok());
    if (i > 0) {
      EXPECT_EQ(copy.Write(chunks_[i - 1]).code(), StatusCode::kInvalidArgument);
      EXPECT_FALSE(copy.Write(strange[std::min(i, strange.size() - 1)]).ok());
    }
    if (i + 1 < chunks_.size()) {
      EXPECT_EQ(copy.Write(chunks_[i + 1]).code(), StatusCode::kInvalidArgument);
    }
    EXPECT_EQ(copy.position(), position);
    ASSERT_TRUE(copy.Write(chunks_[i]).ok());
  }
  EXPECT_EQ(copy.Write(chunks_.back()).code(), StatusCode::kInvalidArgument) << "it has ended";
  ASSERT_TRUE(copy.Finish().ok());
  EXPECT_EQ(LoadedPicture(*to), Picture(sender_.keyspace));
}

TEST_F(Snapshot, TruncatedCopyNeverBecomesValid) {
  for (const size_t cut : {size_t{0}, size_t{1}, chunks_.size() / 2, chunks_.size() - 1}) {
    const auto to = Memory();
    {
      CheckpointCopy copy(to.get());
      for (size_t i = 0; i < cut; ++i) ASSERT_TRUE(copy.Write(chunks_[i]).ok());
      EXPECT_FALSE(copy.complete());
      EXPECT_EQ(copy.Finish().code(), StatusCode::kInvalidArgument);
    }
    CheckpointMeta meta;
    LoadedPicture(*to, &meta);
    EXPECT_EQ(meta.applied_index, 0u);
    EXPECT_FALSE(to->Open(kUnfinishedName).ok());
  }
}

// --- taking over ---

TEST_F(Snapshot, TakeoverIsAtomicForReaders) {
  const auto old_files = Memory();
  Sender receiver(old_files.get());
  Workload before(3);
  before.Steps(receiver.keyspace, 2000);
  receiver.Checkpoint(10);
  const std::string old_picture = Picture(receiver.keyspace);

  const auto to = Memory();
  Send(*source_, *to);
  Keyspace loaded(KeyspaceOptions{.databases = 2});
  Checkpointer loaded_checkpointer(&loaded, to.get());
  ASSERT_TRUE(loaded_checkpointer.Load(2).ok());

  // Readers see either the old state or the new one, never a mixture.
  StripeSet all;
  all.AddAll();
  std::atomic<bool> stop{false};
  std::atomic<int> reads{0};
  const auto digest = [&](Keyspace& keyspace) {
    const StripeLock lock(keyspace, all, LockMode::kShared);
    return keyspace.Digest(0);
  };
  const auto old_digest = digest(receiver.keyspace);
  const auto new_digest = digest(sender_.keyspace);
  std::vector<std::thread> readers;
  for (int i = 0; i < 2; ++i) {
    readers.emplace_back([&] {
      while (!stop) {
        const auto seen = digest(receiver.keyspace);
        EXPECT_TRUE(seen == old_digest || seen == new_digest);
        EXPECT_GT(receiver.keyspace.memory_bytes(), 0u);
        EXPECT_LE(receiver.checkpointer.progress().applied_index, 1500u);
        ++reads;
      }
    });
  }
  while (reads < 4) std::this_thread::yield();
  receiver.checkpointer.TakeOver(loaded_checkpointer);
  const int reads_then = reads;
  while (reads < reads_then + 4) std::this_thread::yield();
  stop = true;
  for (std::thread& reader : readers) reader.join();

  EXPECT_NE(old_picture, Picture(sender_.keyspace));
  EXPECT_EQ(Picture(receiver.keyspace), Picture(sender_.keyspace));
  const auto twin_files = Memory();
  Send(*source_, *twin_files);
  Sender twin(twin_files.get());
  EXPECT_EQ(receiver.keyspace.memory_bytes(), twin.keyspace.memory_bytes());
  EXPECT_EQ(receiver.checkpointer.progress().applied_index, 1500u);

  // It then behaves exactly like a keyspace started from the snapshot, and checkpoints to the new
  // files.
  Workload theirs(21);
  Workload ours(21);
  theirs.Steps(twin.keyspace, 1500);
  ours.Steps(receiver.keyspace, 1500);
  EXPECT_EQ(Picture(receiver.keyspace), Picture(twin.keyspace));
  EXPECT_EQ(receiver.keyspace.memory_bytes(), twin.keyspace.memory_bytes());
  receiver.Checkpoint(3000);
  EXPECT_EQ(LoadedPicture(*to), Picture(receiver.keyspace));
  EXPECT_EQ(LoadedPicture(*old_files), old_picture) << "the old files are left alone";
}

TEST_F(Snapshot, ATakeoverFreesTheOldKeysAndLocksReadersOutBeforeItLoads) {
  const auto old_files = Memory();
  Sender receiver(old_files.get());
  Workload(4).Steps(receiver.keyspace, 500);
  receiver.Begin(10);  // A checkpoint that has begun refers to the old keys, too.
  const std::weak_ptr<Database> old_keys = receiver.keyspace.impl().databases[0];
  const auto to = Memory();
  Send(*source_, *to);
  Keyspace loaded(KeyspaceOptions{.databases = 2});
  Checkpointer next(&loaded, to.get());
  receiver.checkpointer.TakeOver(next, [&] {
    EXPECT_TRUE(old_keys.expired());
    std::thread([&] {
      StripeSet one;
      one.AddKey("key");
      EXPECT_FALSE(
          StripeLock(receiver.keyspace, one, LockMode::kSharedBriefly, MayBlock::kNo).held());
    }).join();
    ASSERT_TRUE(next.Load(2).ok());
  });
  EXPECT_EQ(Picture(receiver.keyspace), Picture(sender_.keyspace));
}

TEST_F(Snapshot, WatchesStayExactAcrossATakeover) {
  const auto old_files = Memory();
  Sender receiver(old_files.get());
  const auto to = Memory();
  {
    StripeSet all;
    all.AddAll();
    const StripeLock lock(sender_.keyspace, all, LockMode::kExclusive);
    Db db(sender_.keyspace, 0, {.now_ms = 1, .log_index = 1600});
    StringSet(db, "changed meanwhile", "x", kNoExpiry);
  }
  sender_.Checkpoint(1700);
  Send(*CheckpointFile::Open(*from_).value(), *to);
  Keyspace loaded(KeyspaceOptions{.databases = 2});
  Checkpointer loaded_checkpointer(&loaded, to.get());
  ASSERT_TRUE(loaded_checkpointer.Load(1).ok());
  const KeyWatch watch(Db(receiver.keyspace, 0, {}), "changed meanwhile");
  receiver.checkpointer.TakeOver(loaded_checkpointer);
  EXPECT_TRUE(watch.changed());
  for (const std::string key : {"changed meanwhile", "k77", "{one}5"}) {
    for (const uint64_t since : {100u, 1599u, 1600u}) {
      EXPECT_EQ(ChangedSince(Db(receiver.keyspace, 0, {}), key, since),
                ChangedSince(Db(sender_.keyspace, 0, {}), key, since));
    }
  }
  EXPECT_TRUE(ChangedSince(Db(receiver.keyspace, 0, {}), "changed meanwhile", 1599));
}

TEST_F(Snapshot, TakeoverAbortsPendingCheckpoint) {
  for (const bool running : {false, true}) {
    const auto old_files = Memory();
    Sender receiver(old_files.get());
    Workload before(4);
    before.Steps(receiver.keyspace, 4000);
    const auto to = Memory();
    Send(*source_, *to);
    Keyspace loaded(KeyspaceOptions{.databases = 2});
    Checkpointer loaded_checkpointer(&loaded, to.get());
    ASSERT_TRUE(loaded_checkpointer.Load(2).ok());

    receiver.Begin(10);
    Status ended;
    std::thread run;
    if (running) {
      run = std::thread([&] { ended = receiver.checkpointer.Run(); });
      while (receiver.checkpointer.progress().pages_written == 0) std::this_thread::yield();
    }
    receiver.checkpointer.TakeOver(loaded_checkpointer);
    if (running) {
      run.join();
    } else {
      ended = receiver.checkpointer.Run();
    }
    // A nearly finished run may still complete, with only the old state.
    EXPECT_TRUE(ended.code() == StatusCode::kAborted || (running && ended.ok()))
        << ended.ToString();
    EXPECT_EQ(Picture(receiver.keyspace), Picture(sender_.keyspace));
    Workload after(8);
    after.Steps(receiver.keyspace, 300);
    receiver.Checkpoint(2000);
    EXPECT_EQ(LoadedPicture(*to), Picture(receiver.keyspace));
  }
}

}  // namespace
}  // namespace kiwi::keyspace
