// Trigonometric functions that give bit-identical results on every machine, for use in replicated
// state. The C library is unsuitable, because the last bit of its results depends on the library
// version and on the processor.
//
// These functions use only exactly rounded operations, in double-double precision. Only one result
// in many millions is not correctly rounded. They are several times slower than the C library, but
// far faster than MPFR.
#pragma once

namespace kiwi {

double PortableSin(double x);   // |x| <= 4
double PortableCos(double x);   // |x| <= 4
double PortableAsin(double x);  // |x| <= 1

}  // namespace kiwi
