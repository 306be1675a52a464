#pragma once

namespace kiwi {

// Call this before any function of MPFR. It gives every thread the same exponent range, that of the x87
// unit, and frees the thread's caches when the thread ends.
void PrepareMpfrThread();

}  // namespace kiwi
