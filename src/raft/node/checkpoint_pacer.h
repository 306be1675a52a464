// Balances a running checkpoint against the growth of the log, which cannot shrink until the
// checkpoint is done.
//
// A share of the log's capacity is the checkpoint's headroom. It aims to finish within a quarter of
// that, and pauses only while it is ahead of this goal. If the disk cannot keep up, writers may use
// half of the headroom at once, and the other half in proportion to the checkpoint's progress. So
// they slow down instead of stopping.
//
// Not thread-safe. Reads no clock.
#pragma once

#include <cstdint>

namespace kiwi::raft {

class CheckpointPacer {
 public:
  // `state_bytes` estimates the checkpoint's size. The other arguments are the values at its start.
  CheckpointPacer(uint64_t state_bytes, uint64_t log_bytes, uint64_t log_bytes_max, int64_t now_ns)
      : state_bytes_(state_bytes),
        log_bytes_max_(log_bytes_max),
        begin_ns_(now_ns),
        log_bytes_begin_(log_bytes),
        log_bytes_(log_bytes) {}

  // Records the bytes saved so far, and the current size of the log.
  void Update(uint64_t saved_bytes, uint64_t log_bytes);
  // Returns how long the checkpoint may pause to stay below `bytes_per_second` (0: no limit).
  int64_t PauseNs(uint64_t bytes_per_second, int64_t now_ns) const;
  // Returns the size up to which writers may fill the log now.
  uint64_t LogBytesAllowed() const;

 private:
  double progress() const;
  double headroom() const;

  uint64_t state_bytes_;
  uint64_t log_bytes_max_;
  int64_t begin_ns_;
  uint64_t log_bytes_begin_;
  uint64_t log_bytes_;
  uint64_t saved_bytes_ = 0;
};

}  // namespace kiwi::raft
