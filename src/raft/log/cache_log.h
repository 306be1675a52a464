// The log of the cache mode. Its entries stay in the memory of DurableLog, so nothing is framed,
// checksummed or copied, and the owner compacts them soon after they are applied.
//
// A member that joins or lags holds the log for much longer. A background thread then spills the
// oldest committed entries to scratch files, so that the log's memory stays bounded without
// delaying writes. If that fails, the entries stay in memory until the owner ends the hold.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "raft/log/durable_log.h"
#include "raft/log/entry_cipher.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/files.h"

namespace kiwi::raft {

inline constexpr std::string_view kMemoryEngine = "memory";

class CacheLog final : public DurableLog {
 public:
  // Spills once the entries take twice `cache_bytes` of memory, until they take `cache_bytes`.
  // Spilled entries are encrypted with `keys`.
  CacheLog(uint64_t cache_bytes, std::unique_ptr<storage::Files> scratch,
           std::shared_ptr<const storage::Keyring> keys);
  ~CacheLog() override { spiller_.Stop(); }

  Status Sync() override { return {}; }
  Status ReleaseSpace() override { return {}; }
  Status ReleaseAllSpace() override { return {}; }
  void ReleaseCache(LogIndex) override {}
  Status Verify(Pace) const override { return {}; }
  storage::Stats GetStats() const override { return {}; }
  std::string_view EngineName() const override { return kMemoryEngine; }

 private:
  // Consecutive entries in a scratch file. A file vanishes with its last chunk.
  struct Chunk {
    LogIndex first = 0;
    LogIndex last = 0;
    std::shared_ptr<const storage::FileReader> file;
    uint64_t offset = 0;
    uint64_t size = 0;
  };

  Status Recover(LogState* state) override;
  Status ResumeDisk() override { return {}; }
  Status Store(const LogBatch&, const LogState::Plan&, LogIndex, LogIndex) override;
  Status StoreSnapshot(const SnapshotMeta&) override { return {}; }
  Status StoreBase(const LogBase&, LogIndex) override { return {}; }
  Status StoreAnew(const LogState&, const std::vector<Entry>&, LogIndex) override { return {}; }
  Status ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const override
      KIWI_EXCLUDES(chunks_mu_);

  bool TakesMoreThan(uint64_t bytes) const;
  // These run on spiller_.
  void Spill();
  std::vector<Entry> OldestCommitted() const;
  Status WriteChunk(std::vector<Entry> entries) KIWI_EXCLUDES(chunks_mu_);
  void DropCompactedChunks() KIWI_EXCLUDES(chunks_mu_);

  const uint64_t kept_bytes_;
  const std::unique_ptr<storage::Files> scratch_;
  const std::shared_ptr<const storage::Keyring> spill_keys_;

  mutable Mutex chunks_mu_;
  std::deque<Chunk> chunks_ KIWI_GUARDED_BY(chunks_mu_);  // By ascending index.

  // Used only on spiller_. The newest file is open for appends while `writer_` is not null.
  EntrySealer spill_sealer_{spill_keys_.get()};
  std::unique_ptr<storage::FileWriter> writer_;
  std::shared_ptr<const storage::FileReader> reader_;
  runtime::Service spiller_{"kiwi-spill"};  // Starts when it is first needed.
};

}  // namespace kiwi::raft
