// A key's last access time and access frequency, packed into 32 bits of its Object. Used by
// eviction, OBJECT IDLETIME and OBJECT FREQ. Not replicated: each node records the accesses that it
// sees, and those that it learns from the other nodes.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/random.h"

namespace kiwi::keyspace {

// The options lfu-log-factor and lfu-decay-time.
struct FrequencyScale {
  int64_t log_factor = 10;
  int64_t decay_minutes = 1;  // idle minutes per decrement; 0 disables decay
};

class Access {
 public:
  // The LFU counter of a new key. It is above 0 so that new keys are not the first to be evicted.
  static constexpr uint8_t kNewFrequency = 5;

  Access() = default;  // an unknown access time
  explicit Access(uint32_t second, uint8_t frequency = kNewFrequency)
      : bits_((second & kSecondMask) | uint32_t{frequency} << kSecondBits) {}
  static Access FromBits(uint32_t bits) {
    Access access;
    access.bits_ = bits;
    return access;
  }
  uint32_t bits() const { return bits_; }

  // Returns the seconds since the last access, modulo 194 days. Returns 0 if clock skew puts that
  // access in the future.
  uint32_t IdleSeconds(uint32_t now_s) const {
    const uint32_t idle = (now_s - bits_) & kSecondMask;
    return bits_ == 0 || idle > kIdleMax ? 0 : idle;
  }
  // Returns the LFU counter. As in Redis, it grows with the logarithm of the accesses, and decays
  // with idle time.
  uint8_t Frequency(uint32_t now_s, const FrequencyScale& scale) const {
    const auto frequency = static_cast<uint8_t>(bits_ >> kSecondBits);
    if (scale.decay_minutes == 0) return frequency;
    const int64_t lost = IdleSeconds(now_s) / 60 / scale.decay_minutes;
    return static_cast<uint8_t>(std::max<int64_t>(frequency - lost, 0));
  }

  Access At(uint32_t now_s) const {
    return Access(now_s, static_cast<uint8_t>(bits_ >> kSecondBits));
  }
  Access Counted(uint32_t now_s, const FrequencyScale& scale, Random& random) const {
    uint8_t frequency = Frequency(now_s, scale);
    const int above = std::max(frequency - kNewFrequency, 0);
    if (frequency < UINT8_MAX &&
        random.OneIn(static_cast<uint64_t>(above * scale.log_factor) + 1)) {
      ++frequency;
    }
    return Access(now_s, frequency);
  }

  // Returns the Access after one more use, for the lrfu eviction policies. These policies store a
  // use count of up to seven in the bits of the LFU counter. After the first use, at most one use
  // per second is counted.
  Access Used(uint32_t now_s) const {
    const bool counts = uses() == 0 || (uses() < kUsesMax && IdleSeconds(now_s) != 0);
    return Access(now_s, static_cast<uint8_t>(kNewFrequency + uses() + (counts ? 1 : 0)));
  }
  bool used() const { return uses() != 0; }
  // Returns the idle time, in an arbitrary unit, divided by a weight that grows with the use count.
  uint64_t WeightedIdle(uint32_t now_s) const {
    const uint64_t weight = uses() == 0 ? 1 : 2 + 2 * static_cast<uint64_t>(uses());
    return (uint64_t{IdleSeconds(now_s)} + 1) * 1024 / weight;
  }

 private:
  static constexpr int kSecondBits = 24;
  static constexpr uint32_t kSecondMask = (1u << kSecondBits) - 1;
  static constexpr uint32_t kIdleMax = kSecondMask / 4 * 3;
  static constexpr int kUsesMax = 7;

  int uses() const {
    return std::clamp(static_cast<int>(bits_ >> kSecondBits) - kNewFrequency, 0, kUsesMax);
  }

  uint32_t bits_ = 0;
};

}  // namespace kiwi::keyspace
