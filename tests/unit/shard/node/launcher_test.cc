#include "shard/node/launcher.h"

#include <gtest/gtest.h>

#include <future>

namespace kiwi::shard {
namespace {

TEST(Launcher, LaunchesNothingWithoutATrigger) {
  int launches = 0;
  Launcher launcher;
  const auto launch = [&] {
    ++launches;
    return Status();
  };
  ASSERT_TRUE(launcher.Start(launch).ok());
  launcher.Stop();
  launcher.Trigger();
  EXPECT_EQ(launches, 0);
}

TEST(Launcher, RemembersAnEarlyTriggerAndRepeatsAFailedLaunch) {
  int launches = 0;
  std::promise<void> launched;
  const auto launch = [&]() -> Status {
    if (++launches == 1) return {StatusCode::kUnavailable, "there are no more threads"};
    launched.set_value();
    return {};
  };
  Launcher launcher;
  launcher.Trigger();
  ASSERT_TRUE(launcher.Start(launch).ok());
  launched.get_future().wait();
  launcher.Stop();
  EXPECT_EQ(launches, 2);
}

}  // namespace
}  // namespace kiwi::shard
