#include "base/unauthenticated.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace kiwi {
namespace {

using Stage = Evictable::Stage;

TEST(LoginThrottle, RightAndWrongLoginsWaitAlikeAfterTenFailures) {
  LoginThrottle throttle;
  for (int i = 0; i < 100; ++i) EXPECT_EQ(throttle.Count(1, /*accepted=*/true, 5000), 0);
  for (int i = 0; i < 10; ++i) EXPECT_EQ(throttle.Count(1, /*accepted=*/false, 5000), 0);
  EXPECT_EQ(throttle.Count(1, /*accepted=*/true, 5000), 100);
  EXPECT_EQ(throttle.Count(1, /*accepted=*/false, 5000), 100);
  EXPECT_EQ(throttle.Count(1, /*accepted=*/false, 5000), 200);
}

TEST(LoginThrottle, ManyNamesFromOneSourceDelayFewOthers) {
  LoginThrottle throttle;
  for (int i = 0; i < 200'000; ++i) throttle.Count(1, /*accepted=*/false, 5000, std::to_string(i));
  int delayed = 0;
  for (PeerSource other = 2; other < 1002; ++other)
    delayed += throttle.Count(other, true, 5000) > 0;
  EXPECT_LT(delayed, 100);
}

TEST(LoginThrottle, AFloodCostsOneSecondAndIsForgotten) {
  LoginThrottle throttle;
  for (int i = 0; i < 10'000; ++i) throttle.Count(1, /*accepted=*/false, 5000);
  EXPECT_EQ(throttle.Count(1, /*accepted=*/true, 5000), 1000);
  int delayed = 0;
  for (PeerSource other = 2; other < 102; ++other) delayed += throttle.Count(other, true, 5000) > 0;
  EXPECT_LT(delayed, 10);
  EXPECT_EQ(throttle.Count(1, /*accepted=*/true, 6000), 0);
}

TEST(ChooseEvicted, SilentConnectionsGoFirstAndLoginsLast) {
  std::vector<Evictable> all = {
      {1, Stage::kLoggedIn}, {1, Stage::kTalking}, {2, Stage::kSilent}, {3, Stage::kSilent}};
  for (const size_t expected : {2U, 2U, 1U, 0U}) {
    ASSERT_EQ(ChooseEvicted(all), expected);
    all.erase(all.begin() + static_cast<std::ptrdiff_t>(expected));
  }
}

TEST(ChooseEvicted, TalkingConnectionsEvictNeitherNewcomersNorOtherSources) {
  std::vector<Evictable> all = {{1, Stage::kSilent}, {1, Stage::kTalking}};
  all.resize(32, {2, Stage::kTalking});
  EXPECT_EQ(ChooseEvicted(all), 2U);
}

}  // namespace
}  // namespace kiwi
