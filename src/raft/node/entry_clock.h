// The replicated clock is the highest timestamp of all applied entries. All nodes use it to decide
// whether a key has expired, for reads and writes alike. A read at a log position uses the time of
// that position. So a key that a client has seen expire stays expired: any node that serves a later
// read has applied the same entry.
//
// Between entries, the clock advances with the nodes' monotonic clocks. The leader broadcasts its
// time, and the next leader continues from there, or from the time of its voters if it has just
// started. After all nodes were stopped, the clock advances by as much as the wall clock has since
// the last entry, and never goes back.
//
// Wall clocks may be wrong, and may be corrected. So each entry also holds the offset between its
// timestamp and the leader's wall clock. Setting a wall clock changes only this offset: relative
// TTLs are unaffected, and absolute times follow the corrected clock.
//
// Timestamp and offset are replicated state, like the keys: they depend only on the log, and each
// checkpoint contains them. See docs/decisions/013.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <cstdlib>
#include <limits>

#include "base/clock.h"
#include "base/mutex.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Thread-safe, except where noted. Its Clock interface returns this node's estimate of the
// replicated clock between entries. Unlike entry timestamps, the estimate may move backwards if
// this node was ahead of the leader.
class EntryClock final : public Clock {
 public:
  // `applied` is the replicated time stored in the checkpoint from which the node starts.
  EntryClock(Clock* clock, const EntryTime& applied)
      : clock_(clock),
        last_stamp_(applied),
        applied_ms_(applied.now_ms),
        unix_offset_ms_(applied.unix_offset_ms) {}

  int64_t WallMs() override { return WallUs() / 1000; }
  int64_t WallUs() override {
    const int64_t base_us = base_us_.load(std::memory_order_acquire);
    const int64_t running_us = base_us == kUnknown
                                   ? clock_->WallUs() - applied().unix_offset_ms * 1000
                                   : base_us + MonotonicUs();
    return std::max(running_us, applied().now_ms * 1000);
  }
  int64_t MonotonicNs() override { return clock_->MonotonicNs(); }
  // Returns the cluster's Unix time, which follows the leader's wall clock.
  int64_t UnixUs() { return WallUs() + applied().unix_offset_ms * 1000; }

  // Returns false until this node has led or has heard another node's time. It follows its own wall
  // clock until then.
  bool synchronized() const { return base_us_.load(std::memory_order_acquire) != kUnknown; }

  // Adjusts the clock to a time that the leader has just sent.
  //
  // If this clock is behind, it jumps forward. If it is ahead, because of network delay or drift,
  // it moves back by at most half of the time since the last call, so it converges without a large
  // jump. The unit is microseconds, because rounding to milliseconds would set this clock back by
  // half a millisecond on average.
  void Heard(int64_t leader_us) KIWI_EXCLUDES(heard_mu_) {
    MutexLock lock(heard_mu_);
    const int64_t now_us = MonotonicUs();
    const int64_t told = leader_us - now_us;
    const int64_t known = base_us_.load(std::memory_order_relaxed);
    const int64_t back_max = (now_us - heard_at_us_) / 2;
    heard_at_us_ = now_us;
    base_us_.store(known == kUnknown ? told : std::max(told, known - back_max),
                   std::memory_order_release);
  }

  // Returns the time for a leader to broadcast. Like Heard, this counts as an adjustment, but it
  // never moves the clock back, however long the thread is interrupted between its readings.
  int64_t Announce() KIWI_EXCLUDES(heard_mu_) {
    MutexLock lock(heard_mu_);
    const int64_t leader_us = WallUs();
    heard_at_us_ = MonotonicUs();
    const int64_t known = base_us_.load(std::memory_order_relaxed);
    base_us_.store(std::max(leader_us - heard_at_us_, known), std::memory_order_release);
    return leader_us;
  }

  // Prepares Stamp to continue from the applied time. Call once this node leads and has applied all
  // entries of earlier terms. Must not run concurrently with Stamp.
  void BeginLeading() KIWI_EXCLUDES(heard_mu_) {
    MutexLock lock(heard_mu_);
    heard_at_us_ = MonotonicUs();
    base_us_.store(WallUs() - heard_at_us_, std::memory_order_release);
    last_stamp_ = applied();
  }
  // Returns the timestamp for a new entry. Timestamps never decrease. The caller must serialise
  // calls.
  EntryTime Stamp() {
    const int64_t now_ms = WallMs();
    last_stamp_ = {.now_ms = std::max(now_ms, last_stamp_.now_ms),
                   .unix_offset_ms = MeasureUnixOffset(now_ms, last_stamp_.unix_offset_ms)};
    return last_stamp_;
  }
  // Returns true if this leader's wall clock has been stepped since the last entry was applied.
  bool WallClockWasSet() {
    const int64_t known = applied().unix_offset_ms;
    return MeasureUnixOffset(WallMs(), known) != known;
  }

  // Advances the clock to an entry's timestamp. Call before the entry's effects become visible, so
  // that no reader sees them at an earlier time. An older timestamp, from a leader whose clock was
  // slightly behind, does not turn the clock back. The caller serialises the calls.
  void Observe(const EntryTime& stamp) {
    if (stamp.now_ms > applied_ms_.load(std::memory_order_relaxed)) {
      applied_ms_.store(stamp.now_ms, std::memory_order_release);
    }
    unix_offset_ms_.store(stamp.unix_offset_ms, std::memory_order_relaxed);
  }
  // Returns the replicated time as of the entries applied so far. A read must call this while
  // holding the locks on its keys, so that the time is not older than the data it sees.
  EntryTime applied() const {
    return {.now_ms = applied_ms_.load(std::memory_order_acquire),
            .unix_offset_ms = unix_offset_ms_.load(std::memory_order_relaxed)};
  }

 private:
  static constexpr int64_t kUnknown = std::numeric_limits<int64_t>::min();
  // The offset to Unix time is not updated for changes up to this size, which occur even between
  // synchronised clocks. If the offset followed every small change, EXPIRETIME would not return the
  // value that was passed to EXPIREAT.
  static constexpr int64_t kOffsetSlackMs = 100;

  int64_t MonotonicUs() { return clock_->MonotonicNs() / 1000; }
  // Measures the offset (Unix time minus the replicated clock). Returns `known` instead if the two
  // differ by at most kOffsetSlackMs. `now_ms` must be a recent result of WallMs().
  int64_t MeasureUnixOffset(int64_t now_ms, int64_t known) {
    if (std::abs(clock_->WallMs() - now_ms - known) <= kOffsetSlackMs) return known;
    // Measure again: the thread may have been interrupted between reading the two clocks.
    const int64_t measured = clock_->WallMs() - WallMs();
    return std::abs(measured - known) <= kOffsetSlackMs ? known : measured;
  }

  Clock* const clock_;
  // The replicated clock minus the monotonic clock. kUnknown until the node leads or hears from a
  // leader.
  std::atomic<int64_t> base_us_{kUnknown};
  Mutex heard_mu_;
  int64_t heard_at_us_ KIWI_GUARDED_BY(heard_mu_) = 0;  // monotonic time of the last adjustment
  EntryTime last_stamp_;
  std::atomic<int64_t> applied_ms_;
  std::atomic<int64_t> unix_offset_ms_;
};

}  // namespace kiwi::raft
