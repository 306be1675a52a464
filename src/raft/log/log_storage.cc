#include "raft/log/log_storage.h"

#include <spdlog/fmt/fmt.h>

#include <array>
#include <chrono>
#include <utility>

#include "raft/log/log_record.h"

namespace kiwi::raft {
namespace {

// batch_ is freed after use instead of being reused if it has grown beyond this size.
constexpr size_t kBatchBytesKept = size_t{4} << 20;
constexpr auto kStatsPatience = std::chrono::milliseconds(200);

}  // namespace

LogStorage::LogStorage(storage::Backend* backend, const LogStorageOptions& options)
    : DurableLog(options.cache_bytes, options.keys),
      backend_(backend),
      batch_(backend->NewBatch()) {}

Result<std::unique_ptr<LogStorage>> LogStorage::Open(storage::Backend* backend,
                                                     const LogStorageOptions& options) {
  std::unique_ptr<LogStorage> log(new LogStorage(backend, options));
  KIWI_RETURN_IF_ERROR(log->Load(options.visit));
  return log;
}

Result<std::unique_ptr<LogStorage>> LogStorage::Open(std::unique_ptr<storage::Backend> backend,
                                                     const LogStorageOptions& options) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<LogStorage> log, Open(backend.get(), options));
  log->owned_ = std::move(backend);
  return log;
}

storage::Stats LogStorage::GetStats() const {
  MutexLock lock(stats_mu_);
  if (measuring_ || !stats_thread_.Start().ok()) return stats_;
  measuring_ = stats_thread_.Post([this] {
    const storage::Stats stats = backend_->GetStats();
    MutexLock done(stats_mu_);
    stats_ = stats;
    measuring_ = false;
    measured_.NotifyAll();
  });
  measured_.WaitFor(stats_mu_, kStatsPatience);
  return stats_;
}

Status LogStorage::Recover(LogState* state) {
  KIWI_RETURN_IF_ERROR(RecoverRecords(state));
  KIWI_RETURN_IF_ERROR(RecoverEntries(state));
  return state->CheckRecovered();
}

Result<bool> LogStorage::ReadRecord(std::string_view key, std::string* value) const {
  const Status status = backend_->Get({}, key, value);
  if (status.ok()) return true;
  if (status.code() == StatusCode::kNotFound) return false;
  return status.WithContext(fmt::format("raft log: cannot read the record '{}'", key));
}

Status LogStorage::RecoverRecords(LogState* state) const {
  std::string value;
  LogBase base;
  KIWI_ASSIGN_OR_RETURN(bool found, ReadRecord(kBaseKey, &value));
  if (found) KIWI_RETURN_IF_ERROR(DecodeRecord(kBaseKey, value, &base));
  state->Restore(base.index, base.term);
  for (const std::string_view key :
       {kMembershipKey, kStateDirKey, kHardStateKey, kDiskIdKey, kSnapshotKey}) {
    KIWI_ASSIGN_OR_RETURN(found, ReadRecord(key, &value));
    if (found) KIWI_RETURN_IF_ERROR(state->SetRecord(key, value));
  }
  return {};
}

Status LogStorage::RecoverEntries(LogState* state) const {
  storage::ReadOptions range;
  // Start at the first index, so that the scan skips the tombstones of compacted entries.
  range.lower = EntryKey(state->first_index()).view();
  range.upper = kEntriesEnd;
  const auto it = backend_->NewIterator(range);
  for (it->SeekToFirst(); it->Valid(); it->Next()) {
    KIWI_ASSIGN_OR_RETURN(const Entry entry, DecodeEntry(it->key(), it->value()));
    KIWI_RETURN_IF_ERROR(state->AppendStored(entry));
  }
  return it->status().WithContext(
      fmt::format("raft log: cannot read past entry {}", state->last_index()));
}

Status LogStorage::ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const {
  storage::ReadOptions range;
  range.lower = EntryKey(lo).view();
  range.upper = EntryKey(end).view();
  const auto it = backend_->NewIterator(range);
  for (it->SeekToFirst(); it->Valid(); it->Next(), ++lo) {
    KIWI_ASSIGN_OR_RETURN(Entry entry, DecodeEntry(it->key(), it->value()));
    if (entry.index != lo) break;
    entries->push_back(std::move(entry));
  }
  KIWI_RETURN_IF_ERROR(it->status().WithContext(fmt::format("raft log: cannot read entry {}", lo)));
  if (lo != end) return CorruptLog(fmt::format("entry {} is missing", lo));
  return {};
}

template <typename Record>
void LogStorage::PutRecord(std::string_view key, const Record& record) {
  batch_->Put(key, EncodeRecord(key, record));
}

void LogStorage::PutEntry(const Entry& entry) {
  const EntryHeader header(entry);
  const std::array<std::string_view, 2> parts = {header.view(), entry.bytes()};
  batch_->PutParts(EntryKey(entry.index).view(), parts.data(), parts.size());
}

Status LogStorage::Store(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
                         LogIndex last) {
  if (batch.snapshot != nullptr && first <= last) {
    batch_->DeleteRange(EntryKey(first).view(), EntryKey(last + 1).view());
  }
  ForEachRecord(batch,
                [this](std::string_view key, const auto& record) { PutRecord(key, record); });
  if (plan.has_new_entries) {
    const LogIndex new_last = batch.entries->back().index;
    if (plan.truncate_from != 0 && new_last < last) {
      batch_->DeleteRange(EntryKey(new_last + 1).view(), EntryKey(last + 1).view());
    }
    for (size_t i = plan.skip; i < batch.entries->size(); ++i) PutEntry((*batch.entries)[i]);
  }
  return WriteBatch(batch.sync);
}

Status LogStorage::StoreSnapshot(const SnapshotMeta& meta) {
  PutRecord(kSnapshotKey, meta);
  return WriteBatch(true);
}

Status LogStorage::StoreBase(const LogBase& base, LogIndex first) {
  batch_->DeleteRange(EntryKey(first).view(), EntryKey(base.index + 1).view());
  PutRecord(kBaseKey, base);
  return WriteBatch(false);
}

// Overwrites the entries under their existing keys. The backend later removes its old files by
// itself.
Status LogStorage::StoreAnew(const LogState& state, const std::vector<Entry>& entries,
                             LogIndex first) {
  if (first < state.first_index())
    batch_->DeleteRange(EntryKey(first).view(), EntryKey(state.first_index()).view());
  PutRecord(kSnapshotKey, state.snapshot());
  PutRecord(kBaseKey, LogBase{state.base_index(), state.base_term()});
  for (const Entry& entry : entries) PutEntry(entry);
  return WriteBatch(true);
}

Status LogStorage::WriteBatch(bool sync) {
  storage::WriteOptions options;
  options.sync = sync;
  Status status = backend_->Write(options, batch_.get());
  if (batch_->SizeBytes() > kBatchBytesKept) {
    batch_ = backend_->NewBatch();
  } else {
    batch_->Clear();
  }
  return status;
}

}  // namespace kiwi::raft
