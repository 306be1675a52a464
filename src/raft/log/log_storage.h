// Stores the durable Raft log in a dedicated storage backend (RocksDB or LevelDB). Each Write() is
// one backend batch.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "raft/log/durable_log.h"
#include "storage/kv/backend.h"

namespace kiwi::raft {

struct LogStorageOptions {
  // Maximum payload bytes of the newest entries kept in memory. The last entry is kept whatever its
  // size.
  uint64_t cache_bytes = uint64_t{16} << 20;
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  EntryVisitor visit = nullptr;  // Called only during the opening.
};

class LogStorage final : public DurableLog {
 public:
  // Opens the log, and verifies the checksums, contiguity and terms of all entries. Also checks
  // that the log has every entry required by the hard state and the snapshot. A kCorruption error
  // names the bad index or key. The backend must hold nothing else, and must outlive the log.
  static Result<std::unique_ptr<LogStorage>> Open(storage::Backend* backend,
                                                  const LogStorageOptions& options = {});
  // Opens and checks the log like the other overload, but takes ownership of the backend.
  static Result<std::unique_ptr<LogStorage>> Open(std::unique_ptr<storage::Backend> backend,
                                                  const LogStorageOptions& options = {});

  // Any write may fill a memtable, or queue behind a sync.
  bool WriteMayWait(uint64_t /*bytes*/) const override { return true; }
  Status Sync() override { return backend_->Sync(); }
  Status ReleaseSpace() override { return backend_->Flush(); }
  Status ReleaseAllSpace() override { return backend_->Compact(); }
  // The backends wait for their disk to give their figures. So another thread asks them, and this
  // returns the previous figures unless they answer promptly.
  storage::Stats GetStats() const override KIWI_EXCLUDES(stats_mu_);
  std::string_view EngineName() const override { return backend_->Name(); }

 private:
  LogStorage(storage::Backend* backend, const LogStorageOptions& options);

  Status Recover(LogState* state) override;
  Status ResumeDisk() override { return backend_->Resume(); }
  Status Store(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
               LogIndex last) override;
  Status StoreSnapshot(const SnapshotMeta& meta) override;
  Status StoreBase(const LogBase& base, LogIndex first) override;
  Status StoreAnew(const LogState& state, const std::vector<Entry>& entries,
                   LogIndex first) override;
  Status ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const override;

  Status RecoverRecords(LogState* state) const;
  Status RecoverEntries(LogState* state) const;
  Result<bool> ReadRecord(std::string_view key, std::string* value) const;
  // Writes batch_ and clears it.
  Status WriteBatch(bool sync);
  void PutEntry(const Entry& entry);
  template <typename Record>
  void PutRecord(std::string_view key, const Record& record);

  storage::Backend* const backend_;
  std::unique_ptr<storage::Backend> owned_;  // null if the caller owns backend_

  // Reused to avoid allocations. Only the mutating thread uses it.
  std::unique_ptr<storage::WriteBatch> batch_;

  mutable Mutex stats_mu_;
  mutable CondVar measured_;
  mutable bool measuring_ KIWI_GUARDED_BY(stats_mu_) = false;
  mutable storage::Stats stats_ KIWI_GUARDED_BY(stats_mu_);
  mutable runtime::Service stats_thread_{"kiwi-log-stats"};
};

}  // namespace kiwi::raft
