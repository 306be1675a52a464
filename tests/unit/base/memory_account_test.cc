#include "base/memory_account.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <utility>
#include <vector>

namespace kiwi::memory {
namespace {

class MemoryAccountTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kMb = 1 << 20;

  Reservation Empty() { return Reservation(Use::kReads, &account_); }

  uint64_t used_ = 53 * kMb;  // 40 MB are usable.
  uint64_t unpurged_ = 0;
  ManualClock clock_{0};
  Account account_{[this](bool purge) {
                     if (purge) unpurged_ = 0;
                     return Usage{100 * kMb, used_ + unpurged_};
                   },
                   &clock_};
};

TEST_F(MemoryAccountTest, ReservationsShareTheFreeMemory) {
  Reservation second = Empty();
  {
    Reservation first = Empty();
    ASSERT_TRUE(first.TryResize(30 * kMb));
    const Reservation moved = std::move(first);
    EXPECT_FALSE(second.TryResize(30 * kMb));
    EXPECT_EQ(second.bytes(), 0u);
    EXPECT_TRUE(account_.IsContended());
  }
  EXPECT_EQ(account_.reserved(Use::kReads), 0u);
  EXPECT_EQ(account_.refusals(Use::kReads), 1u);
  EXPECT_TRUE(second.TryResize(30 * kMb));
}

TEST_F(MemoryAccountTest, ARequestThatNeverFitsIsNoContention) {
  EXPECT_FALSE(Empty().TryGrow(UINT64_MAX));
  EXPECT_FALSE(account_.IsContended());
}

TEST_F(MemoryAccountTest, GrowthInStepsStopsAtHalf) {
  Reservation growing = Empty();
  while (growing.TryGrow(kMb)) used_ += kMb;
  EXPECT_GE(growing.bytes(), 16 * kMb);
  EXPECT_LE(growing.bytes(), 22 * kMb);
}

TEST_F(MemoryAccountTest, PurgesBeforeItRefuses) {
  unpurged_ = 30 * kMb;
  EXPECT_TRUE(Empty().TryResize(30 * kMb));
}

TEST_F(MemoryAccountTest, SmallReservationsHaveABoundedPool) {
  used_ = 95 * kMb;
  EXPECT_FALSE(Empty().TryResize(kMb));
  std::vector<Reservation> small;
  while (small.size() < 100 && small.emplace_back(Empty()).TryResize(Account::kSmallBytes)) {
  }
  EXPECT_GT(small.size(), 5u);
  EXPECT_LT(small.size(), 20u);
}

}  // namespace
}  // namespace kiwi::memory
