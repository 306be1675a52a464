#include "raft/log/durable_log.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <iterator>
#include <utility>

namespace kiwi::raft {
namespace {

constexpr uint64_t kVerifyBytes = uint64_t{1} << 20;

}  // namespace

Status DurableLog::Load(const EntryVisitor& visit) {
  LogState state(cache_bytes_);
  KIWI_RETURN_IF_ERROR(RecoverUnsealed(&state, visit));
  MutexLock lock(mu_);
  state_ = std::move(state);
  return {};
}

Status DurableLog::RecoverUnsealed(LogState* state, const EntryVisitor& visit) {
  EntryUnsealer unsealer(keys_.get());
  state->SetDecoder([&](Entry* entry) -> Status {
    KIWI_RETURN_IF_ERROR(unsealer.Unseal(state->disk_id(), entry));
    if (visit) visit(*entry);
    return {};
  });
  const Status status = Recover(state);
  state->SetDecoder(nullptr);
  return status;
}

Status DurableLog::StoreSealed(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
                               LogIndex last) {
  if (!plan.has_new_entries || keys_->current() == storage::kNoKey)
    return Store(batch, plan, first, last);
  uint64_t disk_id = 0;
  WithState([&disk_id](const LogState& state) { disk_id = state.disk_id(); });
  if (batch.disk_id != nullptr) disk_id = *batch.disk_id;
  std::vector<Entry> entries = *batch.entries;
  KIWI_RETURN_IF_ERROR(sealer_.Seal(disk_id, entries));
  LogBatch sealed = batch;
  sealed.entries = &entries;
  return Store(sealed, plan, first, last);
}

Result<InitialState> DurableLog::GetInitialState() const {
  MutexLock lock(mu_);
  return state_.initial();
}

Result<Term> DurableLog::TermAt(LogIndex index) const {
  MutexLock lock(mu_);
  return state_.TermAt(index);
}

LogIndex DurableLog::FirstIndex() const {
  MutexLock lock(mu_);
  return state_.first_index();
}

LogIndex DurableLog::LastIndex() const {
  MutexLock lock(mu_);
  return state_.last_index();
}

Result<std::vector<Entry>> DurableLog::ConfChanges(LogIndex from) const {
  std::vector<LogIndex> indexes;
  WithState([&](const LogState& state) {
    for (const LogIndex index : state.conf_changes()) {
      if (index >= from) indexes.push_back(index);
    }
  });
  std::vector<Entry> changes;
  for (const LogIndex index : indexes) {
    KIWI_ASSIGN_OR_RETURN(std::vector<Entry> entry, Entries(index, index + 1, 0));
    changes.push_back(std::move(entry.front()));
  }
  return changes;
}

Result<SnapshotMeta> DurableLog::GetSnapshot() const {
  MutexLock lock(mu_);
  return state_.snapshot();
}

uint64_t DurableLog::SizeBytes() const {
  MutexLock lock(mu_);
  return state_.size_bytes();
}

uint64_t DurableLog::BytesOnDisk(LogIndex lo, LogIndex hi, uint64_t max_bytes) const {
  MutexLock lock(mu_);
  LogIndex end = 0;
  if (!state_.CheckRead(lo, hi, max_bytes, &end).ok()) return 0;
  return state_.BytesBelowCache(lo, end);
}

void DurableLog::ReleaseCache(LogIndex index) {
  MutexLock lock(mu_);
  state_.ReleaseCache(index);
}

Result<std::vector<Entry>> DurableLog::Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const {
  if (auto cached = CachedEntries(lo, hi, max_bytes)) return *std::move(cached);
  ReaderLock reading(rewrite_mu_);
  return StoredEntries(lo, hi, max_bytes);
}

std::optional<Result<std::vector<Entry>>> DurableLog::TryEntries(LogIndex lo, LogIndex hi,
                                                                 uint64_t max_bytes) const {
  if (auto cached = CachedEntries(lo, hi, max_bytes)) return cached;
  if (!rewrite_mu_.TryLockShared()) return std::nullopt;
  Result<std::vector<Entry>> entries = StoredEntries(lo, hi, max_bytes);
  rewrite_mu_.UnlockShared();
  return entries;
}

std::optional<Result<std::vector<Entry>>> DurableLog::CachedEntries(LogIndex lo, LogIndex hi,
                                                                    uint64_t max_bytes) const {
  MutexLock lock(mu_);
  LogIndex end = 0;
  const Status status = state_.CheckRead(lo, hi, max_bytes, &end);
  if (!status.ok()) return Result<std::vector<Entry>>(status);
  if (lo < state_.cached_first() && lo != end) return std::nullopt;
  std::vector<Entry> entries;
  entries.reserve(end - lo);
  for (LogIndex index = lo; index < end; ++index) entries.push_back(state_.cached(index));
  return entries;
}

Result<std::vector<Entry>> DurableLog::StoredEntries(LogIndex lo, LogIndex hi,
                                                     uint64_t max_bytes) const {
  LogIndex end = 0;
  LogIndex from_cache = 0;
  uint64_t disk_id = 0;
  std::vector<Entry> newest;
  {
    MutexLock lock(mu_);  // Check again: the entries may have been compacted since.
    KIWI_RETURN_IF_ERROR(state_.CheckRead(lo, hi, max_bytes, &end));
    from_cache = std::min(std::max(state_.cached_first(), lo), end);
    disk_id = state_.disk_id();
    for (LogIndex index = from_cache; index < end; ++index) newest.push_back(state_.cached(index));
  }
  std::vector<Entry> entries;
  entries.reserve(end - lo);
  KIWI_RETURN_IF_ERROR(ReadStored(lo, from_cache, &entries));
  EntryUnsealer unsealer(keys_.get());
  for (Entry& entry : entries) KIWI_RETURN_IF_ERROR(unsealer.Unseal(disk_id, &entry));
  std::move(newest.begin(), newest.end(), std::back_inserter(entries));
  return entries;
}

Status DurableLog::NoteRemoval(Status status, LogIndex removes_from) {
  if (!status.ok()) uncertain_from_ = std::min(uncertain_from_, removes_from);
  return status;
}

Status DurableLog::Write(const LogBatch& batch) {
  LogState::Plan plan;
  LogIndex first = 0;
  LogIndex last = 0;
  {
    MutexLock lock(mu_);
    KIWI_ASSIGN_OR_RETURN(plan, state_.Check(batch));
    first = state_.first_index();
    last = state_.last_index();
  }
  if (batch.snapshot == nullptr && plan.truncate_from == 0) {
    KIWI_RETURN_IF_ERROR(StoreSealed(batch, plan, first, last));
    MutexLock lock(mu_);
    state_.Apply(batch, plan);
    return {};
  }
  WriterLock rewriting(rewrite_mu_);
  KIWI_RETURN_IF_ERROR(NoteRemoval(StoreSealed(batch, plan, first, last),
                                   batch.snapshot != nullptr ? first : plan.truncate_from));
  MutexLock lock(mu_);
  state_.Apply(batch, plan);
  return {};
}

Status DurableLog::CreateSnapshot(const SnapshotMeta& meta) {
  {
    MutexLock lock(mu_);
    KIWI_RETURN_IF_ERROR(state_.CheckCreateSnapshot(meta));
  }
  KIWI_RETURN_IF_ERROR(StoreSnapshot(meta));
  MutexLock lock(mu_);
  state_.SetSnapshot(meta);
  return {};
}

Status DurableLog::Compact(LogIndex index) {
  LogIndex first = 0;
  LogBase base;
  {
    MutexLock lock(mu_);
    KIWI_RETURN_IF_ERROR(state_.CheckCompact(index));
    first = state_.first_index();
    base = {index, *state_.TermAt(index)};
  }
  WriterLock rewriting(rewrite_mu_);
  KIWI_RETURN_IF_ERROR(StoreBase(base, first));
  MutexLock lock(mu_);
  state_.Compact(index);
  return {};
}

Status DurableLog::Resume() {
  WriterLock rewriting(rewrite_mu_);
  KIWI_RETURN_IF_ERROR(ResumeDisk());
  LogState recovered(cache_bytes_);
  KIWI_RETURN_IF_ERROR(
      RecoverUnsealed(&recovered, /*visit=*/nullptr).WithContext("after resuming"));
  MutexLock lock(mu_);
  const LogIndex expected = std::min(state_.last_index(), uncertain_from_ - 1);
  if (recovered.last_index() < expected) {
    return CorruptLog(
        fmt::format("after resuming, the last entry is {} instead of {}: entries are lost",
                    recovered.last_index(), expected));
  }
  state_ = std::move(recovered);
  uncertain_from_ = kNoLimit;
  return {};
}

Status DurableLog::Verify(Pace pace) const {
  const LogIndex last = LastIndex();
  for (LogIndex next = 1; next <= last;) {
    std::vector<Entry> entries;
    {
      ReaderLock reading(rewrite_mu_);
      LogIndex end = 0;
      {
        MutexLock lock(mu_);
        next = std::max(next, state_.first_index());
        const LogIndex hi = std::min(last, state_.last_index()) + 1;
        if (next >= hi) return {};
        KIWI_RETURN_IF_ERROR(state_.CheckRead(next, hi, kVerifyBytes, &end));
      }
      KIWI_RETURN_IF_ERROR(ReadStored(next, end, &entries));
      next = end;
    }
    uint64_t bytes = 0;
    for (const Entry& entry : entries) bytes += entry.bytes().size();
    KIWI_RETURN_IF_ERROR(pace(bytes));
  }
  return {};
}

Status DurableLog::Renew(const SnapshotMeta& checkpoint, LogIndex drop_max) {
  LogState renewed(cache_bytes_);
  WithState([&renewed](const LogState& state) { renewed = state; });
  const LogIndex first = renewed.first_index();
  if (checkpoint.index > renewed.snapshot().index) {
    KIWI_RETURN_IF_ERROR(renewed.CheckCreateSnapshot(checkpoint));
    renewed.SetSnapshot(checkpoint);
  }
  if (const LogIndex to = std::min(renewed.snapshot().index, drop_max); to >= first)
    renewed.Compact(to);
  KIWI_ASSIGN_OR_RETURN(std::vector<Entry> entries,
                        Entries(renewed.first_index(), renewed.last_index() + 1, kNoLimit));
  KIWI_RETURN_IF_ERROR(sealer_.Seal(renewed.disk_id(), entries));
  WriterLock rewriting(rewrite_mu_);
  KIWI_RETURN_IF_ERROR(StoreAnew(renewed, entries, first));
  MutexLock lock(mu_);
  state_ = std::move(renewed);
  return {};
}

}  // namespace kiwi::raft
