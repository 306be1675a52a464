// Lets the log thread wait for clients that it has just answered. Most of them write again at once.
// If the next sync began without them, they would wait for the one after it: two groups of clients
// would take turns, and each sync would make half as much durable as it could. Decision 032 has the
// measurements.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>

namespace kiwi::raft {

// Counts proposals; a connection has at most one at a time. Complete is for any thread, the rest
// for the log's owner.
class GroupCommitDelay {
 public:
  // After a sync that has answered so many, while others wait already. False: do not wait for them.
  bool Begin(size_t answered, size_t waiting) {
    if (answered == 0 || answered + waiting < 2) return false;
    if (left_out_ > 0) {
      --left_out_;
      return false;
    }
    wanted_.store(answered + waiting);
    return true;
  }
  // All are there. False if nobody gathers.
  bool Complete(size_t waiting) const {
    const size_t wanted = wanted_.load();
    return wanted != 0 && waiting >= wanted;
  }
  // So many had come when the wait ended. If it did not pay, the next ones are left out, more each
  // time.
  void End(size_t waiting) {
    const bool paid = 8 * waiting >= 7 * wanted_.exchange(0);
    misses_in_a_row_ = paid ? 0 : std::min(misses_in_a_row_ + 1, kMissesCounted);
    left_out_ = (1 << misses_in_a_row_) - 1;
  }

 private:
  static constexpr int kMissesCounted = 7;

  std::atomic<size_t> wanted_{0};  // 0: nobody gathers
  int misses_in_a_row_ = 0;
  int left_out_ = 0;
};

}  // namespace kiwi::raft
