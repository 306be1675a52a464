#include "raft/node/checkpoint_pacer.h"

#include <algorithm>

namespace kiwi::raft {

void CheckpointPacer::Update(uint64_t saved_bytes, uint64_t log_bytes) {
  saved_bytes_ = saved_bytes;
  log_bytes_ = log_bytes;
  // The previous checkpoint's compaction may run after this checkpoint has begun.
  log_bytes_begin_ = std::min(log_bytes_begin_, log_bytes);
}

int64_t CheckpointPacer::PauseNs(uint64_t bytes_per_second, int64_t now_ns) const {
  const auto growth = static_cast<double>(log_bytes_ - log_bytes_begin_);
  if (bytes_per_second == 0 || growth >= progress() * headroom() / 4) return 0;
  const double due_s = static_cast<double>(saved_bytes_) / static_cast<double>(bytes_per_second);
  const double pause_ns = due_s * 1e9 - static_cast<double>(now_ns - begin_ns_);
  return static_cast<int64_t>(std::clamp(pause_ns, 0.0, 1e18));
}

uint64_t CheckpointPacer::LogBytesAllowed() const {
  return log_bytes_begin_ + static_cast<uint64_t>(headroom() * (1 + progress()) / 2);
}

double CheckpointPacer::progress() const {
  if (saved_bytes_ >= state_bytes_) return 1;
  return static_cast<double>(saved_bytes_) / static_cast<double>(state_bytes_);
}

// The growth during this checkpoint stays in the log, so half of the capacity is left for the next one.
double CheckpointPacer::headroom() const {
  const uint64_t free_bytes = log_bytes_max_ - std::min(log_bytes_begin_, log_bytes_max_);
  return static_cast<double>(std::min(free_bytes, log_bytes_max_ / 2));
}

}  // namespace kiwi::raft
