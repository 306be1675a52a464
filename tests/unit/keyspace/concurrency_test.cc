// Runs an applier, readers and a checkpoint concurrently, for ThreadSanitizer. The checkpoint must
// hold the state at Begin.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <string>
#include <thread>
#include <vector>

#include "keyspace/checkpoint.h"
#include "keyspace/json/printer.h"
#include "test_files.h"
#include "workload.h"

namespace kiwi::keyspace {
namespace {

TEST(Concurrency, ApplierReadersAndCheckpointsDoNotDisturbEachOther) {
  TestFiles files;
  Keyspace keyspace({.databases = 2, .hash_seed = 3});
  Checkpointer checkpointer(&keyspace, &files,
                            {.written_together_bytes = 16 << 10, .queue_bytes_max = 64 << 10});
  ASSERT_TRUE(checkpointer.Load(1).ok());
  Workload workload(17);
  workload.Steps(keyspace, 500);

  std::atomic<bool> stop{false};
  std::atomic<uint64_t> found{0};
  std::vector<std::thread> readers;
  for (int r = 0; r < 2; ++r) {
    readers.emplace_back([&, r] {
      Random random(static_cast<uint64_t>(r));
      while (!stop) {
        const uint64_t n = random.Below(600);
        const std::string key = (n < 300 ? "{one}" : "k") + std::to_string(n);
        StripeSet stripes;
        stripes.AddKey(key);
        const StripeLock lock(keyspace, stripes, LockMode::kShared);
        const Db db(keyspace, static_cast<int>(random.Below(2)), {.now_ms = 1500 + r});
        const Object* object = db.Find(key);
        if (object == nullptr) continue;
        ++found;
        if (object->type() == Type::kHash) {
          HashReader(*object).ForEach([&](HashField field) { found += field.value.size() > 100; });
        } else if (object->type() == Type::kSet) {
          SetReader(*object).ForEach([&](std::string_view member) { found += member.empty(); });
        } else if (object->type() == Type::kList) {
          const ListReader list(*object);
          list.ForEach(0, list.size(), /*reverse=*/false,
                       [&](std::string_view element) { found += element.empty(); });
        } else if (object->type() == Type::kZset) {
          const ZsetReader set(*object);
          set.ForEach(0, set.size(), /*reverse=*/false,
                      [&](const ScoredMember& item) { found += item.member.empty(); });
        } else if (object->type() == Type::kStream) {
          StreamOf(*object).ForEach({}, [&](const StreamEntry& e) { found += e.field_count > 1; });
        } else if (object->type() == Type::kJson) {
          found += json::ToText(JsonOf(*object)).empty();
        } else {
          StringScratch scratch;
          found += StringBytes(*object, scratch).size() > 1'000'000;
        }
        std::vector<Keyspace::ExpiredKey> expired;
        keyspace.CollectExpired(KeySlot(key) / kSlotsPerStripe, 50'000, 10, &expired);
      }
    });
  }
  // A lock serialises the writes and Begin, because on a real node the applier does both.
  Mutex apply_mu;
  std::thread applier([&] {
    while (!stop) {
      const MutexLock lock(apply_mu);
      workload.Step(keyspace);
    }
  });

  for (int round = 0; round < 8; ++round) {
    std::array<uint8_t, 20> at_begin;
    {
      const MutexLock apply_lock(apply_mu);
      StripeSet all;
      all.AddAll();
      const StripeLock lock(keyspace, all, LockMode::kExclusive);
      checkpointer.Begin({.applied_index = workload.log_index(), .host = ""});
      at_begin = keyspace.Digest(0);
    }
    const Status status = checkpointer.Run();
    ASSERT_TRUE(status.ok()) << status.ToString();
    Keyspace loaded({.databases = 2});
    Checkpointer loader(&loaded, &files);
    const auto meta = loader.Load(2);
    ASSERT_TRUE(meta.ok()) << meta.status().ToString();
    ASSERT_EQ(loaded.Digest(0), at_begin) << "round " << round;
  }
  stop = true;
  applier.join();
  for (std::thread& reader : readers) reader.join();
  EXPECT_GT(found, 0u);
}

// Locking all stripes takes a different code path than locking some.
TEST(StripeLockTest, LockOfAllExcludesLockOfSome) {
  Keyspace keyspace({.databases = 1});
  std::array<std::array<uint64_t, 2>, kStripeCount> pairs{};  // equal whenever no writer is inside
  std::atomic<uint64_t> torn{0}, written{0};
  std::vector<std::thread> threads;
  for (int t = 0; t < 4; ++t) {
    threads.emplace_back([&, t] {
      Random random(static_cast<uint64_t>(t) + 1);
      for (int i = 0; i < 30'000; ++i) {
        const uint64_t first = random.Below(kStripeCount);
        const bool all = random.Below(4) == 0;
        const bool write = random.Below(2) == 0;
        const auto may_block = random.Below(2) == 0 ? MayBlock::kYes : MayBlock::kNo;
        StripeSet stripes;
        if (all) stripes.AddAll();
        stripes.AddSlot(static_cast<uint16_t>(first * kSlotsPerStripe));
        stripes.AddSlot(static_cast<uint16_t>((kStripeCount - 1 - first) * kSlotsPerStripe));
        const StripeLock lock(keyspace, stripes, write ? LockMode::kExclusive : LockMode::kShared,
                              may_block);
        if (!lock.held()) continue;
        written += write;
        for (size_t stripe = 0; stripe < pairs.size(); ++stripe) {
          if ((stripes.bits() >> stripe & 1) == 0) continue;
          torn += pairs[stripe][0] != pairs[stripe][1];
          if (!write) continue;
          for (uint64_t& one : pairs[stripe]) ++one;
        }
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  EXPECT_EQ(torn, 0U);
  EXPECT_GT(written, 1000U);
}

TEST(StripeLockTest, EmptyLockSucceedsWhileAllStripesAreHeld) {
  Keyspace keyspace({.databases = 1});
  StripeSet all;
  all.AddAll();
  const StripeLock lock(keyspace, all, LockMode::kExclusive);
  EXPECT_TRUE(StripeLock(keyspace, StripeSet(), LockMode::kExclusive, MayBlock::kNo).held());
  StripeSet one;
  one.AddSlot(7);
  EXPECT_FALSE(StripeLock(keyspace, one, LockMode::kShared, MayBlock::kNo).held());
}

}  // namespace
}  // namespace kiwi::keyspace
