#include "base/portable_math.h"

#include <cmath>

namespace kiwi {
namespace {

// A double-double number: the rounded value plus its rounding error.
struct Pair {
  double high = 0;
  double low = 0;
};

Pair ExactSum(double a, double b) {
  const double high = a + b;
  const double rest = high - a;
  return {high, (a - (high - rest)) + (b - rest)};
}

Pair operator+(const Pair& a, const Pair& b) {
  const Pair sum = ExactSum(a.high, b.high);
  return ExactSum(sum.high, sum.low + (a.low + b.low));
}

Pair operator*(const Pair& a, const Pair& b) {
  const double high = a.high * b.high;
  const double error = std::fma(a.high, b.high, -high);
  return ExactSum(high, error + (a.high * b.low + a.low * b.high));
}

Pair operator/(const Pair& a, double b) {
  const double high = a.high / b;
  return ExactSum(high, (std::fma(-high, b, a.high) + a.low) / b);
}

Pair Square(double x) { return Pair{x} * Pair{x}; }

// Sums a power series in which term n + 1 is term n times square * up(n) / down(n). Large terms are
// added in double-double precision; for terms that are small relative to the sum, double is enough.
template <typename Factor>
Pair SumSeries(const Pair& first, const Pair& square, Factor up, Factor down) {
  constexpr int kTermsMax = 80;
  Pair sum = first;
  Pair term = first;
  int n = 0;
  for (; n < kTermsMax && std::abs(term.high) > std::abs(sum.high) * 0x1p-16; ++n) {
    term = term * square * Pair{up(n)} / down(n);
    sum = sum + term;
  }
  double small = term.high;
  double rest = 0;
  for (; n < kTermsMax && std::abs(small) > std::abs(sum.high) * 0x1p-66; ++n) {
    small *= square.high * up(n) / down(n);
    rest += small;
  }
  return sum + Pair{rest};
}

using Factor = double (*)(double n);

// `square` is x * x, and must be at most 1/4 for the series to converge quickly.
Pair AsinSeries(const Pair& x, const Pair& square) {
  return SumSeries<Factor>(
      x, square, [](double n) { return (2 * n + 1) * (2 * n + 1); },
      [](double n) { return (2 * n + 2) * (2 * n + 3); });
}

}  // namespace

double PortableSin(double x) {
  return SumSeries<Factor>(
             {x}, Square(x), [](double) { return -1.0; },
             [](double n) { return (2 * n + 2) * (2 * n + 3); })
      .high;
}

double PortableCos(double x) {
  return SumSeries<Factor>(
             {1}, Square(x), [](double) { return -1.0; },
             [](double n) { return (2 * n + 1) * (2 * n + 2); })
      .high;
}

double PortableAsin(double x) {
  constexpr Pair kHalfPi = {0x1.921fb54442d18p+0, 0x1.1a62633145c07p-54};
  const double size = std::abs(x);
  if (size <= 0.5) return AsinSeries({x}, Square(x)).high;
  // asin(x) = pi/2 - 2 asin(sqrt((1 - x) / 2))
  const double square = (1 - size) / 2;
  const double root = std::sqrt(square);
  const Pair exact_root = {root, root == 0 ? 0 : std::fma(-root, root, square) / (2 * root)};
  const double result = (kHalfPi + AsinSeries(exact_root, {square}) * Pair{-2}).high;
  return x < 0 ? -result : result;
}

}  // namespace kiwi
