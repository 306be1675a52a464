// Emulates x87 80-bit floating-point numbers with MPFR. INCRBYFLOAT and HINCRBYFLOAT use this type
// instead of `long double`, so that every node, whatever its processor, gets the same results as
// Redis on x86-64.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi {

// Call this before any MPFR function. It sets the thread's exponent range to that of the x87 unit,
// and arranges for the thread's MPFR caches to be freed when it exits.
void PrepareMpfrThread();

// An 80-bit float with value semantics, usable on any thread. Unlike the x87 unit, this class keeps
// 64 bits of precision even for subnormal numbers. The difference does not show in the 17 decimals
// that ToString prints.
class Extended {
 public:
  // Constructs zero.
  Extended();

  // Parses the whole text as strtold does (including hexadecimal, "inf" and "+1") and rounds to
  // nearest. Returns false, and leaves *value unchanged, if the text is not a number, starts with a
  // space, is NaN, is 5 KiB or longer, overflows, or underflows to zero.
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
