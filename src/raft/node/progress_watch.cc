#include "raft/node/progress_watch.h"

namespace kiwi::raft {

void ProgressWatch::Observe(const Sample& sample) {
  constexpr int64_t kPauseMsMin = 1000;
  constexpr int64_t kResumedMs = 250;
  if (sample.now_ms > overdue_ms_.load()) resumed_until_ms_ = sample.now_ms + kResumedMs;
  overdue_ms_ = sample.next_ms ? *sample.next_ms + kPauseMsMin : INT64_MAX;
  waits_for_disk_ = sample.waits_for_disk;
  write_stall_ms_ = writes_.Observe(sample.now_ms, sample.writes_wait, sample.commits);
  disk_stall_ms_ = disk_.Observe(sample.now_ms, sample.disk_busy, sample.disk_work);
}

}  // namespace kiwi::raft
