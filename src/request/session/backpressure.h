// Counts how often and how long the server stopped reading sockets, and the added latency. There
// are two causes: a full priority level in the channel, and a client that does not read its
// replies.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>

namespace kiwi::request {

// Upper bounds of the histogram of pause durations. An extra bucket holds longer pauses.
inline constexpr std::array<int64_t, 5> kPauseBoundsMs = {1, 10, 100, 1'000, 10'000};
inline constexpr size_t kPauseBuckets = kPauseBoundsMs.size() + 1;

// Counts the pauses of one cause across all loops. The class is thread-safe, and each pause updates
// it twice. Times are monotonic.
class Pauses {
 public:
  void Begin(int64_t now_ns) {
    events_.fetch_add(1, kRelaxed);
    now_.fetch_add(1, kRelaxed);
    began_us_.fetch_add(now_ns / 1000, kRelaxed);
  }
  void End(int64_t since_ns, int64_t now_ns);

  uint64_t events() const { return events_.load(kRelaxed); }
  size_t now() const { return now_.load(kRelaxed); }
  // The total duration of the ended pauses, and of the ongoing ones.
  int64_t ended_us() const { return ended_us_.load(kRelaxed); }
  int64_t current_us(int64_t now_ns) const;
  // The maximum and the histogram cover only pauses that have ended.
  int64_t longest_us() const { return longest_us_.load(kRelaxed); }
  std::array<uint64_t, kPauseBuckets> histogram() const;

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;

  std::atomic<uint64_t> events_{0};
  std::atomic<size_t> now_{0};
  std::atomic<int64_t> began_us_{0};  // The sum of the start times of the ongoing pauses.
  std::atomic<int64_t> ended_us_{0};
  std::atomic<int64_t> longest_us_{0};
  std::array<std::atomic<uint64_t>, kPauseBuckets> buckets_{};
};

// Sums the latency of batches from submission to their replies. Only one thread may call Add(ns),
// but any thread may read.
class LatencySum {
 public:
  void Add(int64_t ns) {
    ns_.store(ns_.load(kRelaxed) + static_cast<uint64_t>(ns), kRelaxed);
    count_.store(count_.load(kRelaxed) + 1, kRelaxed);
  }
  void Add(const LatencySum& other) {
    ns_.fetch_add(other.ns(), kRelaxed);
    count_.fetch_add(other.count(), kRelaxed);
  }
  uint64_t ns() const { return ns_.load(kRelaxed); }
  uint64_t count() const { return count_.load(kRelaxed); }
  int64_t mean_us() const { return count() == 0 ? 0 : static_cast<int64_t>(ns() / count() / 1000); }

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;
  std::atomic<uint64_t> ns_{0};
  std::atomic<uint64_t> count_{0};
};

// The mean latency of the batches that backpressure delayed, and of all others.
struct BatchLatencies {
  uint64_t delayed_count = 0;
  int64_t delayed_mean_us = 0;
  int64_t others_mean_us = 0;
};

struct Backpressure {
  Pauses full;                              // A priority level of the channel was full.
  Pauses unread;                            // A client left too many replies unread.
  std::atomic<size_t> waiting_requests{0};  // Requests that a full level holds back.
  // Bytes of input buffered for clients that must read their replies first.
  std::atomic<int64_t> read_ahead{0};
  // Latencies of the loops that have ended. LoopState has those of running loops.
  LatencySum delayed;  // Batches that waited for room in their level.
  LatencySum others;
};

}  // namespace kiwi::request
