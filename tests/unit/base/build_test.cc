#include "base/build.h"

#include <gtest/gtest.h>

namespace kiwi {
namespace {

TEST(Build, HasABuildId) {
  EXPECT_EQ(BuildId().size(), 16U) << "linked without --build-id?";
  EXPECT_EQ(BuildId().find_first_not_of("0123456789abcdef"), std::string::npos);
}

}  // namespace
}  // namespace kiwi
