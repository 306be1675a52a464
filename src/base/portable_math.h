// Trigonometry whose results are the same bits on every machine, for what decides replicated state. The
// last bit of the C library's results depends on its version and on the processor.
//
// Made of exactly rounded operations alone, with twice the precision of a double: the results are the
// doubles next to the true ones, save for one in many millions. Several times slower than the C library.
// MPFR is far slower still (docs/decisions/040-libraries.md).
#pragma once

namespace kiwi {

double PortableSin(double x);   // |x| <= 4
double PortableCos(double x);   // |x| <= 4
double PortableAsin(double x);  // |x| <= 1

}  // namespace kiwi
