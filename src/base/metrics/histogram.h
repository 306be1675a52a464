// Histograms and maxima of durations. The buckets are log-linear: each power of two is split into
// equal parts, which bounds both the relative error and the number of buckets.
#pragma once

#include <array>
#include <atomic>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/metrics/thread_blocks.h"

namespace kiwi::metrics {

// Covers 2^kFirst to 2^kLast nanoseconds with 2^kSub buckets for each power of two. Two further
// buckets hold the shorter and the longer durations.
template <int kSub, int kFirst, int kLast>
struct LogLinear {
  static constexpr size_t kBuckets = (static_cast<size_t>(kLast - kFirst) << kSub) + 2;

  static size_t BucketOf(uint64_t ns) {
    if (ns < (uint64_t{1} << kFirst)) return 0;
    if (ns >= (uint64_t{1} << kLast)) return kBuckets - 1;
    const int shift = std::bit_width(ns) - 1;
    const uint64_t part = (ns >> (shift - kSub)) & ((uint64_t{1} << kSub) - 1);
    return (static_cast<size_t>(shift - kFirst) << kSub) + part + 1;
  }
  // Returns the exclusive upper bound of a bucket. For the last bucket, returns its lower bound.
  static uint64_t UpperNs(size_t bucket) {
    if (bucket == 0) return uint64_t{1} << kFirst;
    if (bucket >= kBuckets - 1) return uint64_t{1} << kLast;
    const size_t i = bucket - 1;
    const int shift = static_cast<int>(i >> kSub) + kFirst;
    const uint64_t part = i & ((uint64_t{1} << kSub) - 1);
    return (uint64_t{1} << shift) + ((part + 1) << (shift - kSub));
  }
};

// For percentiles: about 1 us to 1 s, with an error of at most 6 %, in 2.5 KiB.
using FineBuckets = LogLinear<4, 10, 30>;
// A smaller bucket layout, for when many histograms are needed: about 1 us to 17 s, with an error
// of at most 25 %, in 0.8 KiB.
using CoarseBuckets = LogLinear<2, 10, 34>;

// A histogram for one writer at a time. Any thread may read it through HistogramSum.
template <typename Layout>
class HistogramCell {
 public:
  // Records the duration `n` times.
  void Record(uint64_t ns, uint64_t n = 1) {
    Bump(buckets_[Layout::BucketOf(ns)], n);
    Bump(sum_ns_, ns * n);
  }

 private:
  friend class HistogramSum;
  std::array<std::atomic<uint64_t>, Layout::kBuckets> buckets_{};
  std::atomic<uint64_t> sum_ns_{0};
};

// The sum of any number of HistogramCells that have the same layout.
class HistogramSum {
 public:
  struct Bound {
    uint64_t upper_ns = 0;
    uint64_t cumulative = 0;  // The number of durations below upper_ns.
  };

  // Adds the counts of `cell`. Another thread may record into the cell meanwhile.
  template <typename Layout>
  void Add(const HistogramCell<Layout>& cell) {
    upper_ns_ = &Layout::UpperNs;
    counts_.resize(Layout::kBuckets);
    for (size_t i = 0; i < Layout::kBuckets; ++i) {
      const uint64_t n = cell.buckets_[i].load(std::memory_order_relaxed);
      counts_[i] += n;
      count_ += n;
    }
    sum_ns_ += cell.sum_ns_.load(std::memory_order_relaxed);
  }
  // Both sums must have the same layout, unless one is empty.
  void Add(const HistogramSum& other);

  uint64_t count() const { return count_; }
  uint64_t sum_ns() const { return sum_ns_; }
  // Returns the upper bound of the bucket that holds the quantile `part` (0 to 1), or 0 if empty.
  uint64_t QuantileNs(double part) const;
  // Returns the cumulative count at each power of two. The overflow bucket has no upper bound, and
  // is omitted.
  std::vector<Bound> PowersOfTwo() const;

 private:
  uint64_t (*upper_ns_)(size_t) = nullptr;
  std::vector<uint64_t> counts_;
  uint64_t count_ = 0;
  uint64_t sum_ns_ = 0;
};

// Tracks the largest value since the last Take. Only one thread at a time may call Note, but any
// thread may call Take.
class Peak {
 public:
  void Note(int64_t value) {
    if (value > value_.load(std::memory_order_relaxed)) {
      value_.store(value, std::memory_order_relaxed);
    }
  }
  // Returns 0 if no value was noted.
  int64_t Take() { return value_.exchange(0, std::memory_order_relaxed); }

 private:
  std::atomic<int64_t> value_{0};
};

}  // namespace kiwi::metrics
