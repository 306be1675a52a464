#include "base/status.h"

#include <gtest/gtest.h>

#include <cstdint>

namespace kiwi {
namespace {

TEST(StatusCodeTest, OnlyKnownCodesAreAcceptedFromPeers) {
  for (int number = 0; number <= UINT8_MAX; ++number) {
    const auto code = static_cast<StatusCode>(number);
    const bool known = StatusCodeName(code) != "Unknown";
    EXPECT_EQ(FromWireCode(code), known ? code : StatusCode::kSerialization) << number;
  }
}

}  // namespace
}  // namespace kiwi
