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
                   size_t lower_max = SIZE_MAX) {
    std::vector<Proposal*> taken;
    lower_waits_ = queue_.Take(max_bytes, bulk, &taken, lower_max).lower_waits;
    std::string names;
    for (const Proposal* proposal : taken) names += proposal->records().front();
    return names;
  }

  ProposalQueue queue_;
  std::deque<Named> proposals_;
  bool lower_waits_ = false;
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

TEST_F(ProposalQueueTest, ThrottlesLowerPriorities) {
  constexpr auto kTake = ProposalQueue::Bulk::kTake;
  Push("abc", Priority::kNormal, 10);
  EXPECT_EQ(Take(100, kTake, 0), "abc") << "none has been higher";
  EXPECT_FALSE(lower_waits_);
  Push("h", Priority::kHigh);
  Push("abc", Priority::kNormal, 10);
  Push("l", Priority::kLow, 10);
  EXPECT_EQ(Take(100, kTake, 0), "h");
  EXPECT_TRUE(lower_waits_);
  EXPECT_FALSE(queue_.Has(kTake, /*only_urgent=*/true));
  EXPECT_TRUE(queue_.Has(kTake));
  EXPECT_EQ(Take(100, kTake, 11), "ab") << "at least one if there is any room";
  EXPECT_TRUE(lower_waits_);
  EXPECT_EQ(Take(100), "cl");
  EXPECT_FALSE(lower_waits_);
  queue_.SetScheduling(true, {0, 3, 2, 1});
  Push("h", Priority::kHigh);
  Push("l", Priority::kLow, 10);
  EXPECT_EQ(Take(100, kTake, 0), "hl") << "weights give each its share";
}

TEST_F(ProposalQueueTest, WeightsShareAnEntry) {
  queue_.SetScheduling(true, {0, 3, 2, 1});
  Push("hhhhhhhhhhhh", Priority::kHigh);
  Push("nnnnnnnnnnnn", Priority::kNormal);
  Push("llllllllllll", Priority::kLow);
  for (int i = 0; i < 3; ++i) {
    const std::string entry = Take(6);
    EXPECT_EQ(std::count(entry.begin(), entry.end(), 'h'), 3) << entry;
    EXPECT_EQ(std::count(entry.begin(), entry.end(), 'n'), 2) << entry;
    EXPECT_EQ(std::count(entry.begin(), entry.end(), 'l'), 1) << entry;
  }
  Push("c", Priority::kCritical);
  EXPECT_EQ(Take(6).front(), 'c') << "Critical is always first";
}

TEST_F(ProposalQueueTest, SkippedLargeProposalStartsNextEntry) {
  queue_.SetScheduling(true, {0, 3, 2, 1});
  Push("L", Priority::kLow, 90);
  Push("hhhhhhhhh", Priority::kHigh, 20);
  std::string entries;
  for (int i = 0; i < 4; ++i) entries += Take(100) + " ";
  EXPECT_NE(entries.find(" L"), std::string::npos) << entries;
  EXPECT_TRUE(queue_.empty()) << entries;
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
