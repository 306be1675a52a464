#include "search/index/distance.h"

#if defined(__x86_64__)
#include <immintrin.h>
#endif

#include <cmath>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <limits>

namespace kiwi::search {
namespace {

using EightFloats = float __attribute__((vector_size(32)));

template <bool kSquares, typename T>
[[gnu::always_inline]] inline void AddTerm(const float* a, const float* b, T* sum) {
  T x;
  T y;
  std::memcpy(&x, a, sizeof(x));
  std::memcpy(&y, b, sizeof(y));
  *sum += kSquares ? (x - y) * (x - y) : x * y;
}

// The source fixes the order of the additions, and the build forbids fused multiplications. So the
// width of the registers does not change the result.
template <bool kSquares>
[[gnu::always_inline]] inline float SumTerms(const float* a, const float* b, size_t size) {
  EightFloats even = {};
  EightFloats odd = {};
  size_t i = 0;
  for (; i + 16 <= size; i += 16) {
    AddTerm<kSquares>(a + i, b + i, &even);
    AddTerm<kSquares>(a + i + 8, b + i + 8, &odd);
  }
  even += odd;
  float sum =
      ((even[0] + even[4]) + (even[1] + even[5])) + ((even[2] + even[6]) + (even[3] + even[7]));
  for (; i < size; ++i) AddTerm<kSquares>(a + i, b + i, &sum);
  return sum;
}

[[gnu::always_inline]] inline float InlineDistance(Metric metric, const float* a, const float* b,
                                                   size_t size) {
  const float distance =
      metric == Metric::kL2 ? SumTerms<true>(a, b, size) : 1 - SumTerms<false>(a, b, size);
  return std::isnan(distance) ? std::numeric_limits<float>::infinity() : distance;
}

#if defined(__x86_64__)
[[gnu::target("avx2")]] float DistanceWithAvx2(Metric metric, const float* a, const float* b,
                                               size_t size) {
  return InlineDistance(metric, a, b, size);
}

[[gnu::target("avx2")]] int32_t ProductWithAvx2(const int8_t* a, const int8_t* b, size_t size) {
  __m256i sums = _mm256_setzero_si256();
  for (size_t i = 0; i < size; i += kCodeBlock) {
    const __m256i x = _mm256_loadu_si256(reinterpret_cast<const __m256i*>(a + i));
    const __m256i y = _mm256_loadu_si256(reinterpret_cast<const __m256i*>(b + i));
    // The instruction takes one unsigned operand, so the sign of x moves to y.
    const __m256i pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(x), _mm256_sign_epi8(y, x));
    sums = _mm256_add_epi32(sums, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)));
  }
  __m128i four = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256(sums, 1));
  four = _mm_hadd_epi32(four, four);
  return _mm_cvtsi128_si32(_mm_hadd_epi32(four, four));
}
#endif

}  // namespace

float Distance(Metric metric, const float* a, const float* b, size_t dimensions) {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return DistanceWithAvx2(metric, a, b, dimensions);
#endif
  return InlineDistance(metric, a, b, dimensions);
}

int32_t ProductOfCodes(const int8_t* a, const int8_t* b, size_t size) {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return ProductWithAvx2(a, b, size);
#endif
  int32_t sum = 0;
  for (size_t block = 0; block < size; block += kCodeBlock) {
    for (size_t i = 0; i < kCodeBlock; ++i) sum += a[block + i] * b[block + i];
  }
  return sum;
}

}  // namespace kiwi::search
