// Trigonometry with bit-identical results on every machine, for use in replicated state. The last
// bit of the C library's results depends on its version and on the processor.
//
// The functions use only exactly rounded operations, in double-double precision. Results are
// correctly rounded in all but one of many millions of cases. They are several times slower than
// the C library, but far faster than MPFR (docs/decisions/040-libraries.md).
#pragma once

namespace kiwi {

double PortableSin(double x);   // |x| <= 4
double PortableCos(double x);   // |x| <= 4
double PortableAsin(double x);  // |x| <= 1

}  // namespace kiwi
