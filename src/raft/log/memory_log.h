// The log of the cache mode. The entries stay in the memory of DurableLog, whose cache is
// unlimited here, so nothing is framed, checksummed or copied. The owner bounds the log's size by
// compacting it.
#pragma once

#include <string_view>
#include <vector>

#include "raft/log/durable_log.h"

namespace kiwi::raft {

inline constexpr std::string_view kMemoryEngine = "memory";

class MemoryLog final : public DurableLog {
 public:
  MemoryLog() : DurableLog(/*cache_bytes=*/kNoLimit, storage::Keyring::Plain()) {}

  Status Sync() override { return {}; }
  Status ReleaseSpace() override { return {}; }
  Status ReleaseAllSpace() override { return {}; }
  void ReleaseCache(LogIndex) override {}
  Status Verify(Pace) const override { return {}; }
  storage::Stats GetStats() const override { return {}; }
  std::string_view EngineName() const override { return kMemoryEngine; }

 private:
  Status Recover(LogState* state) override {
    WithState([state](const LogState& current) { *state = current; });
    return {};
  }
  Status ResumeDisk() override { return {}; }
  Status Store(const LogBatch&, const LogState::Plan&, LogIndex, LogIndex) override { return {}; }
  Status StoreSnapshot(const SnapshotMeta&) override { return {}; }
  Status StoreBase(const LogBase&, LogIndex) override { return {}; }
  Status StoreAnew(const LogState&, const std::vector<Entry>&, LogIndex) override { return {}; }
  // No entry ever leaves the cache, so the range is empty.
  Status ReadStored(LogIndex, LogIndex, std::vector<Entry>*) const override { return {}; }
};

}  // namespace kiwi::raft
