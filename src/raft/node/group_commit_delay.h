#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>

namespace kiwi::raft {

// Lets the log thread wait briefly for the clients that it has just answered, because most of them
// write again at once. Without the wait they would miss the next sync: two sets of clients would
// take turns, and each sync would cover half as many writes. Decision 032 has the measurements.
//
// Counts proposals, of which a connection has at most one. Any thread may call Complete; only the
// log's owner calls the other methods.
class GroupCommitDelay {
 public:
  // Begins a wait after a sync that has answered `answered` proposals, while `waiting` others are queued. Returns
  // false if the log thread should not wait.
  bool Begin(size_t answered, size_t waiting) {
    if (answered == 0 || answered + waiting < 2) return false;
    if (left_out_ > 0) {
      --left_out_;
      return false;
    }
    wanted_.store(answered + waiting);
    return true;
  }
  // Returns true if a wait is under way and all expected proposals have arrived.
  bool Complete(size_t waiting) const {
    const size_t wanted = wanted_.load();
    return wanted != 0 && waiting >= wanted;
  }
  // Ends the wait with `waiting` proposals queued. Each unsuccessful wait doubles the number of
  // waits that are skipped.
  void End(size_t waiting) {
    const bool paid = 8 * waiting >= 7 * wanted_.exchange(0);
    misses_in_a_row_ = paid ? 0 : std::min(misses_in_a_row_ + 1, kMissesCounted);
    left_out_ = (1 << misses_in_a_row_) - 1;
  }

 private:
  static constexpr int kMissesCounted = 7;

  std::atomic<size_t> wanted_{0};  // 0 unless the log thread is waiting
  int misses_in_a_row_ = 0;
  int left_out_ = 0;
};

}  // namespace kiwi::raft
