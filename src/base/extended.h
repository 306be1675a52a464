// The 80-bit floating-point number of the x87 unit, computed by MPFR. INCRBYFLOAT and HINCRBYFLOAT
// use it instead of `long double`, so every node gets the results of Redis on x86-64, whatever its
// processor.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi {

// Call this before any MPFR function. It sets the thread's exponent range to that of the x87 unit,
// and arranges for the thread's MPFR caches to be freed when it exits.
void PrepareMpfrThread();

// An 80-bit float with value semantics, usable on any thread. Unlike the x87 unit, it keeps all 64
// bits of subnormal numbers, which makes no difference in the 17 decimals that ToString prints.
class Extended {
 public:
  // Constructs zero.
  Extended();

  // Parses the whole text as strtold does (including hexadecimal, "inf" and "+1") and rounds to
  // nearest. Returns false and leaves *value unchanged for other text, a leading space, NaN, 5 KiB
  // of text or more, and a number that overflows or underflows to zero.
  static bool Parse(std::string_view text, Extended* value);

  static Extended Max();

  bool finite() const;
  // Formats the number as "%.17Lf" does, but without trailing zeros and never as "-0".
  // The number must be finite.
  std::string ToString() const;

  // Rounds to nearest, ties to even. The sum is not finite if it overflows or an operand is not
  // finite.
  friend Extended operator+(const Extended& a, const Extended& b);
  friend Extended operator-(const Extended& a, const Extended& b);
  friend bool operator<(const Extended& a, const Extended& b);

 private:
  class Mpfr;

  // The parts of a number in MPFR's custom interface.
  int kind_;
  int64_t exponent_ = 0;
  uint64_t significand_ = 0;
};

}  // namespace kiwi
