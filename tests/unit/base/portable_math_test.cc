#include "base/portable_math.h"

#include <gtest/gtest.h>

#include <cmath>
#include <numbers>

namespace kiwi {
namespace {

// The `long double` functions serve as the reference, since they are more precise.
TEST(PortableMath, IsRoundedFromTheTrueValue) {
  int differing = 0;
  for (int i = -4000; i <= 4000; ++i) {
    const double x = i / 1000.0 + i * 1e-9;
    const auto exact = static_cast<long double>(x);
    if (std::abs(x) <= 4) {
      differing += PortableSin(x) != static_cast<double>(std::sin(exact));
      differing += PortableCos(x) != static_cast<double>(std::cos(exact));
    }
    if (std::abs(x) <= 1) differing += PortableAsin(x) != static_cast<double>(std::asin(exact));
  }
  EXPECT_LE(differing, 20);  // The reference may round twice, or be no wider than double.
}

TEST(PortableMath, HandlesBoundaryValues) {
  EXPECT_EQ(PortableSin(0), 0);
  EXPECT_EQ(PortableCos(0), 1);
  EXPECT_EQ(PortableAsin(0), 0);
  EXPECT_EQ(PortableAsin(1), std::numbers::pi / 2);
  EXPECT_EQ(PortableAsin(-1), -std::numbers::pi / 2);
  EXPECT_NEAR(PortableSin(std::numbers::pi), 0, 1e-15);
}

}  // namespace
}  // namespace kiwi
