// Distances of vectors. These functions use AVX2 if the processor has it, and their results are the
// same on every processor.
#pragma once

#include <cstddef>
#include <cstdint>

#include "search/language/schema.h"

namespace kiwi::search {

// Returns the squared distance for L2, and otherwise 1 minus the inner product. For COSINE, the
// vectors must be normalized. An overflow yields an infinity, never NaN.
float Distance(Metric metric, const float* a, const float* b, size_t dimensions);

inline constexpr size_t kCodeBlock = 32;
// Returns the inner product of codes from -127 to 127. `size` must be a multiple of kCodeBlock.
int32_t ProductOfCodes(const int8_t* a, const int8_t* b, size_t size);

}  // namespace kiwi::search
