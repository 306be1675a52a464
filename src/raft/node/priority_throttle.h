#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>

#include "raft/core/types.h"

namespace kiwi::raft {

// Limits how many low-priority writes a leader batches ahead of its applier. Writes are applied in
// log order, so an urgent one waits for all that were batched before it. Guarded by the proposer's
// lock.
class PriorityThrottle {
 public:
  // Notes that the entry at `index` holds `bytes` of less urgent writes.
  void Add(LogIndex index, size_t bytes) {
    if (bytes == 0) return;
    entries_.push_back({index, bytes});
    bytes_ += bytes;
  }
  // Notes that an entry was committed `ns` after it was built.
  void NoteCommitted(int64_t ns) { commit_ns_ += (std::min(ns, kLongestNs) - commit_ns_) / 8; }
  // Returns how many more bytes keep the applier busy until the next entry is committed.
  size_t Room(LogIndex applied) {
    while (!entries_.empty() && entries_.front().index <= applied) {
      bytes_ -= entries_.front().bytes;
      entries_.pop_front();
    }
    const size_t wanted = kLeastBytes + kBytesPerUs * static_cast<size_t>(commit_ns_ / 1000);
    return wanted > bytes_ ? wanted - bytes_ : 0;
  }
  // Forgets all entries. Call when the leader changes, because they may never be applied.
  void Clear() {
    entries_.clear();
    bytes_ = 0;
  }

 private:
  static constexpr size_t kLeastBytes = size_t{16} << 10;
  static constexpr size_t kBytesPerUs = 16;  // slightly below the apply rate of small SETs
  static constexpr int64_t kLongestNs = 50'000'000;

  struct Batched {
    LogIndex index;
    size_t bytes;
  };
  std::deque<Batched> entries_;
  size_t bytes_ = 0;
  int64_t commit_ns_ = 0;  // moving average
};

}  // namespace kiwi::raft
