#include "base/status.h"

#include <gtest/gtest.h>

namespace kiwi {
namespace {

TEST(StatusCodeTest, WireCodesTravelUnchanged) {
  for (int number = 0; number <= 16; ++number) {
    const auto code = static_cast<StatusCode>(number);
    EXPECT_EQ(ToWireCode(code), code);
    EXPECT_EQ(FromWireCode(code), code);
  }
}

TEST(StatusCodeTest, LocalCodesAreSentAsWireCodes) {
  EXPECT_EQ(ToWireCode(StatusCode::kUnknownOutcome), StatusCode::kAborted);
  EXPECT_EQ(ToWireCode(StatusCode::kFailedPrecondition), StatusCode::kAborted);
  EXPECT_EQ(ToWireCode(StatusCode::kMismatch), StatusCode::kConfig);
}

TEST(StatusCodeTest, UnknownWireCodeBecomesSerialization) {
  EXPECT_EQ(FromWireCode(static_cast<StatusCode>(17)), StatusCode::kSerialization);
}

}  // namespace
}  // namespace kiwi
