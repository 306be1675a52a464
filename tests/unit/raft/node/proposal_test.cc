#include "raft/node/proposal.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <string>
#include <vector>

namespace kiwi::raft {
namespace {

using scheduler::Priority;

class Named final : public Proposal {
 public:
  Named(char name, Priority priority, size_t size, bool bulk = false)
      : records_(size, name), priority_(priority), bulk_(bulk) {}
  std::string_view records() const override { return records_; }
  Priority priority() const override { return priority_; }
  bool slow() const override { return false; }
  bool bulk() const override { return bulk_; }
  int64_t cost_ns() const override {
    return static_cast<int64_t>(records_.size()) * scheduler::kSliceNs;
  }
  bool sheddable() const override { return records_.front() != 'x'; }
  void Failed(ProposalError) override {}

 private:
  const std::string records_;
  const Priority priority_;
  const bool bulk_;
};

class ProposalQueueTest : public ::testing::Test {
 protected:
  void Push(const std::string& names, Priority priority, size_t size = 1) {
    for (const char name : names) {
      EXPECT_TRUE(queue_.Push(&proposals_.emplace_back(name, priority, size)));
    }
  }
  // Takes one entry's proposals, and returns their names in order.
  std::string Take(size_t max_bytes, ProposalQueue::Bulk bulk = ProposalQueue::Bulk::kTake,
                   const LogWindow::Room& room = {}) {
    std::vector<Proposal*> taken;
    blocked_ = queue_.Take(max_bytes, bulk, &taken, room).blocked;
    std::string names;
    for (const Proposal* proposal : taken) names += proposal->records().front();
    return names;
  }

  ProposalQueue queue_;
  std::deque<Named> proposals_;
  scheduler::PrioritySet blocked_ = 0;
};

TEST_F(ProposalQueueTest, StrictTakesHigherLevelsFirst) {
  Push("lm", Priority::kLow);
  Push("no", Priority::kNormal);
  Push("hi", Priority::kHigh);
  Push("c", Priority::kCritical);
  EXPECT_EQ(Take(4), "chin");
  EXPECT_EQ(Take(4), "olm");
  EXPECT_TRUE(queue_.empty());
}

TEST_F(ProposalQueueTest, LowKeepsItsFloorWhileHighPassesAFullWindow) {
  constexpr auto kTake = ProposalQueue::Bulk::kTake;
  constexpr auto kLimited = SetOf(Priority::kNormal) | SetOf(Priority::kLow);
  Push("l", Priority::kLow);
  std::string taken;
  for (int i = 0; i < 200; ++i) {
    Push("h", Priority::kHigh);
    Push("n", Priority::kNormal);
    taken += Take(100, kTake, {.limited = kLimited});
    taken += Take(100, kTake, {.limited = kLimited, .cost_ns = 1});
  }
  EXPECT_NE(taken.find('l'), std::string::npos);
}

TEST_F(ProposalQueueTest, LimitedPrioritiesShareTheRoom) {
  constexpr auto kTake = ProposalQueue::Bulk::kTake;
  constexpr auto kLow = SetOf(Priority::kLow);
  Push("n", Priority::kNormal);
  Push("abcd", Priority::kLow);
  EXPECT_EQ(Take(100, kTake, {.limited = kLow}), "n");
  EXPECT_FALSE(queue_.Has(kTake, blocked_));
  EXPECT_TRUE(queue_.Has(kTake));
  EXPECT_EQ(Take(100, kTake, {.limited = kLow, .cost_ns = 1}), "a") << "one always fits";
  EXPECT_EQ(Take(100, kTake, {.limited = kLow, .cost_ns = 2 * scheduler::kSliceNs}), "bc");
  EXPECT_EQ(Take(100, kTake, {.limited = kLow, .cost_ns = 1, .held = kLow}), "");
  EXPECT_EQ(Take(100), "d");
  EXPECT_EQ(blocked_, 0u);
}

TEST_F(ProposalQueueTest, WeightsShareTheEntries) {
  queue_.SetScheduling({.weighted = true});
  Push(std::string(100, 'h'), Priority::kHigh);
  Push(std::string(100, 'l'), Priority::kLow);
  std::string entries;
  for (int i = 0; i < 10; ++i) entries += Take(8);
  EXPECT_NEAR(static_cast<double>(std::ranges::count(entries, 'l')), 20, 1) << entries;
}

TEST_F(ProposalQueueTest, APromotedProposalThatDoesNotFitStartsTheNextEntry) {
  queue_.SetScheduling({.weighted = true});
  Push("L", Priority::kLow, 90);
  Push("hhhhhhhhh", Priority::kHigh, 20);
  EXPECT_EQ(Take(100), "h");
  EXPECT_EQ(Take(100), "L");
}

TEST_F(ProposalQueueTest, ShedsOnlySheddableProposalsOfOpenPriorities) {
  Push("h", Priority::kHigh);
  Push("nx", Priority::kNormal);
  Push("l", Priority::kLow);
  std::vector<Proposal*> shed;
  queue_.TakeSheddable(Priority::kNormal, &shed);
  EXPECT_EQ(shed.size(), 2u);
  EXPECT_EQ(Take(100), "hx");
  EXPECT_TRUE(queue_.empty());
}

TEST_F(ProposalQueueTest, BulkYieldsButIsNotStarved) {
  for (const char name : std::string("BCDEF")) {
    EXPECT_TRUE(queue_.Push(&proposals_.emplace_back(name, Priority::kHigh, 40, /*bulk=*/true)));
  }
  Push("abc", Priority::kLow, 50);
  EXPECT_EQ(Take(100, ProposalQueue::Bulk::kLeave), "ab");
  EXPECT_TRUE(queue_.Has(ProposalQueue::Bulk::kLeave));
  EXPECT_EQ(Take(100), "cB") << "one comes with others";
  EXPECT_FALSE(queue_.Has(ProposalQueue::Bulk::kLeave));
  EXPECT_EQ(Take(100, ProposalQueue::Bulk::kLeave), "");
  EXPECT_EQ(queue_.size(), 4u);
  EXPECT_EQ(Take(100), "CD") << "more go by themselves";
  Push("ab", Priority::kNormal, 100);
  EXPECT_EQ(Take(100), "aE") << "a full entry takes one as well";
  EXPECT_EQ(Take(100), "bF");
  EXPECT_TRUE(queue_.empty());
  for (int i = 0; i < 3; ++i) {
    EXPECT_TRUE(queue_.Push(&proposals_.emplace_back('B', Priority::kLow, 40, /*bulk=*/true)));
  }
  Push("a", Priority::kNormal);
  std::vector<Proposal*> all;
  queue_.TakeAll(&all);
  EXPECT_EQ(all.size(), 4u);
  EXPECT_TRUE(queue_.empty());
}

TEST_F(ProposalQueueTest, ClosedQueueDrainsButAcceptsNothing) {
  Push("a", Priority::kNormal);
  queue_.Close();
  EXPECT_FALSE(queue_.Push(&proposals_.emplace_back('b', Priority::kNormal, 1)));
  EXPECT_EQ(Take(100), "a");
  EXPECT_TRUE(queue_.empty());
}

}  // namespace
}  // namespace kiwi::raft
