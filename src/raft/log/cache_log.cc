#include "raft/log/cache_log.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/coding.h"
#include "base/log.h"
#include "raft/log/log_record.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kSpillChunkBytes = 256 << 10;
// A member that lags for good must not keep one file growing.
constexpr uint64_t kSpillFileBytes = 64 << 20;
constexpr int64_t kSpillPeriodMs = 1000;
constexpr int64_t kSpillWarningIntervalMs = 60'000;
constexpr uint64_t kSpillDiskId = 0;  // A scratch file never moves to another disk.

}  // namespace

CacheLog::CacheLog(uint64_t cache_bytes, std::unique_ptr<storage::Files> scratch,
                   std::shared_ptr<const storage::Keyring> keys)
    : DurableLog(/*cache_bytes=*/kNoLimit, storage::Keyring::Plain()),
      kept_bytes_(cache_bytes),
      scratch_(std::move(scratch)),
      spill_keys_(std::move(keys)) {}

Status CacheLog::Recover(LogState* state) {
  WithState([state](const LogState& current) { *state = current; });
  return {};
}

bool CacheLog::TakesMoreThan(uint64_t bytes) const {
  uint64_t taken = 0;
  WithState([&taken](const LogState& state) {
    taken = state.cache_bytes() + (state.last_index() + 1 - state.cached_first()) * kEntryOverhead;
  });
  return taken > bytes;
}

Status CacheLog::Store(const LogBatch&, const LogState::Plan&, LogIndex, LogIndex) {
  if (TakesMoreThan(2 * kept_bytes_) &&
      spiller_.Start(kSpillPeriodMs * 1ms, [this] { Spill(); }).ok()) {
    spiller_.Wake();
  }
  return {};
}

void CacheLog::Spill() {
  DropCompactedChunks();
  if (!TakesMoreThan(2 * kept_bytes_)) return;
  while (TakesMoreThan(kept_bytes_) && !spiller_.stopping()) {
    std::vector<Entry> entries = OldestCommitted();
    if (entries.empty()) return;
    const LogIndex last = entries.back().index;
    if (const Status status = WriteChunk(std::move(entries)); !status.ok()) {
      writer_.reset();
      if (static LogLimiter limiter(kSpillWarningIntervalMs); limiter.Due()) {
        KIWI_LOG(kWarn, "cannot spill the Raft log, so it stays in memory error=\"{}\"",
                 status.ToString());
      }
      return;
    }
    DurableLog::ReleaseCache(last);
    DropCompactedChunks();
  }
}

// Only committed entries are spilled, so that no truncation ever reaches a chunk.
std::vector<Entry> CacheLog::OldestCommitted() const {
  std::vector<Entry> entries;
  WithState([&entries](const LogState& state) {
    const LogIndex committed = std::max(state.snapshot().index, state.hard_state().commit);
    uint64_t bytes = 0;
    for (LogIndex index = state.cached_first(); index <= committed; ++index) {
      bytes += state.cached(index).bytes().size() + kEntryOverhead;
      // A large entry gets its own chunk, so that reading a small one stays cheap.
      if (bytes > kSpillChunkBytes && !entries.empty()) break;
      entries.push_back(state.cached(index));
    }
  });
  return entries;
}

Status CacheLog::WriteChunk(std::vector<Entry> entries) {
  if (writer_ == nullptr || reader_->size() >= kSpillFileBytes) {
    const std::string name = "log";
    KIWI_ASSIGN_OR_RETURN(writer_, scratch_->Create(name));
    KIWI_ASSIGN_OR_RETURN(reader_, scratch_->Open(name));
    KIWI_RETURN_IF_ERROR(scratch_->Remove(name));
  }
  KIWI_RETURN_IF_ERROR(spill_sealer_.Seal(kSpillDiskId, entries));
  std::string bytes;
  for (const Entry& entry : entries) {
    PutVarint(&bytes, EntryHeader::kBytes + entry.bytes().size());
    bytes.append(EntryHeader(entry).view()).append(entry.bytes());
  }
  Chunk chunk = {.first = entries.front().index,
                 .last = entries.back().index,
                 .file = reader_,
                 .offset = reader_->size(),
                 .size = bytes.size()};
  KIWI_RETURN_IF_ERROR(writer_->Append(bytes));
  MutexLock lock(chunks_mu_);
  chunks_.push_back(std::move(chunk));
  return {};
}

void CacheLog::DropCompactedChunks() {
  const LogIndex first = FirstIndex();
  std::vector<Chunk> dropped;  // Closing a large file takes long, so it happens after the unlock.
  MutexLock lock(chunks_mu_);
  for (; !chunks_.empty() && chunks_.front().last < first; chunks_.pop_front())
    dropped.push_back(std::move(chunks_.front()));
  if (!chunks_.empty()) return;
  writer_.reset();
  reader_.reset();
}

Status CacheLog::ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const {
  EntryUnsealer unsealer(spill_keys_.get());
  while (lo < end) {
    Chunk chunk;
    {
      MutexLock lock(chunks_mu_);
      const auto found = std::ranges::lower_bound(chunks_, lo, {}, &Chunk::last);
      KIWI_CHECK(found != chunks_.end() && found->first <= lo, "an entry is cached or spilled");
      chunk = *found;
    }
    KIWI_ASSIGN_OR_RETURN(const std::string bytes, chunk.file->ReadUpTo(chunk.offset, chunk.size));
    std::string_view rest = bytes;
    for (LogIndex index = chunk.first; index <= chunk.last && lo < end; ++index) {
      std::string_view value;
      if (!GetLengthPrefixed(&rest, &value)) return CorruptLog("a scratch file is damaged");
      if (index < lo) continue;
      KIWI_ASSIGN_OR_RETURN(Entry entry, DecodeEntry(EntryKey(lo++).view(), value));
      KIWI_RETURN_IF_ERROR(unsealer.Unseal(kSpillDiskId, &entry));
      entries->push_back(std::move(entry));
    }
  }
  return {};
}

}  // namespace kiwi::raft
