#pragma once

#include <atomic>
#include <cstdint>

#include "raft/core/types.h"

namespace kiwi::raft {

// How far this node has applied its log. Thread-safe, but only the applier calls the setters.
class AppliedState {
 public:
  LogIndex index() const { return index_.load(std::memory_order_acquire); }
  Term term() const { return term_.load(); }
  // Returns the cluster's feature level according to the applied membership.
  uint64_t feature_level() const { return feature_level_.load(std::memory_order_relaxed); }

  void SetPosition(Term term, LogIndex index) {
    term_.store(term, std::memory_order_relaxed);
    index_.store(index, std::memory_order_release);
  }
  // Returns the previous level.
  uint64_t SetFeatureLevel(uint64_t level) { return feature_level_.exchange(level); }

 private:
  std::atomic<LogIndex> index_{0};
  std::atomic<Term> term_{0};
  std::atomic<uint64_t> feature_level_{kBaseFeatureLevel};
};

}  // namespace kiwi::raft
