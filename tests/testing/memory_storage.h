// A Raft log that keeps all its entries in memory. Copies are independent and
// cheap (payloads are shared), so that a test can save the durable state and return to it later.
#pragma once

#include <vector>

#include "base/mutex.h"
#include "raft/core/storage.h"
#include "raft/log/log_state.h"

namespace kiwi::raft {

class MemoryStorage final : public Storage {
 public:
  MemoryStorage() = default;
  MemoryStorage(const MemoryStorage& other) : Storage(other), state_(other.Copy()) {}
  MemoryStorage& operator=(const MemoryStorage&) = delete;

  Result<InitialState> GetInitialState() const override {
    MutexLock lock(mu_);
    return state_.initial();
  }

  Result<std::vector<Entry>> Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const override {
    MutexLock lock(mu_);
    LogIndex end = 0;
    KIWI_RETURN_IF_ERROR(state_.CheckRead(lo, hi, max_bytes, &end));
    std::vector<Entry> entries;
    entries.reserve(end - lo);
    for (LogIndex index = lo; index < end; ++index) entries.push_back(state_.cached(index));
    return entries;
  }

  Result<Term> TermAt(LogIndex index) const override {
    MutexLock lock(mu_);
    return state_.TermAt(index);
  }

  LogIndex FirstIndex() const override {
    MutexLock lock(mu_);
    return state_.first_index();
  }

  LogIndex LastIndex() const override {
    MutexLock lock(mu_);
    return state_.last_index();
  }

  Result<SnapshotMeta> GetSnapshot() const override {
    MutexLock lock(mu_);
    return state_.snapshot();
  }

  Status Write(const LogBatch& batch) override {
    MutexLock lock(mu_);
    KIWI_ASSIGN_OR_RETURN(const LogState::Plan plan, state_.Check(batch));
    state_.Apply(batch, plan);
    return {};
  }

  Status Sync() override { return {}; }
  Status CreateSnapshot(const SnapshotMeta& meta) override {
    MutexLock lock(mu_);
    KIWI_RETURN_IF_ERROR(state_.CheckCreateSnapshot(meta));
    state_.SetSnapshot(meta);
    return {};
  }

  Status Compact(LogIndex index) override {
    MutexLock lock(mu_);
    KIWI_RETURN_IF_ERROR(state_.CheckCompact(index));
    state_.Compact(index);
    return {};
  }

  uint64_t SizeBytes() const override {
    MutexLock lock(mu_);
    return state_.size_bytes();
  }

 private:
  LogState Copy() const {
    MutexLock lock(mu_);
    return state_;
  }

  mutable Mutex mu_;
  LogState state_ KIWI_GUARDED_BY(mu_){kNoLimit};
};

}  // namespace kiwi::raft
