#include "keyspace/tier/cold_store.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/coding.h"
#include "base/log.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/factory.h"

namespace kiwi::keyspace {
namespace {

constexpr char kColdMarkerName[] = "kiwi-cold-store";
constexpr char kColdRowsName[] = "rows";
// The key, the nonce, the tag and the engine's framing.
constexpr uint64_t kRowOverheadBytes = 48;
constexpr size_t kDeletionsPerWrite = 16 << 10;
constexpr uint64_t kUncompactedBytesMin = 32 << 20;
constexpr int64_t kSlowReadNs = 150'000;  // About the cost of starting a thread.

std::string KeyOfRow(RowId id) {
  std::string key;
  PutBigEndian(&key, id);
  return key;
}

// Makes sure that `path` is the directory of a cold store, and marks it as one if it is empty.
Status ClaimColdDirectory(const std::string& path) {
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(path));
  const std::string marker = path + "/" + kColdMarkerName;
  if (storage::Exists(marker)) return {};
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, storage::ListDirectory(path));
  for (const std::string& name : names) {
    if (name == "lost+found" || name.starts_with(kColdMarkerName)) continue;
    return {StatusCode::kConfig, path + " holds " + name +
                                     ", but Kiwi has not created it as a cold store; choose an "
                                     "empty directory"};
  }
  return storage::CreateFile(marker, "Kiwi empties the directory rows at every start.\n");
}

}  // namespace

std::string_view ColdStore::Buffer::RowAt(size_t i) const {
  const size_t begin = i == 0 ? 0 : ends[i - 1];
  return std::string_view(bytes).substr(begin, ends[i] - begin);
}

ColdStore::ColdStore(const storage::BackendOptions& options)
    : rows_path_(options.path + "/" + kColdRowsName),
      engine_bytes_min_(options.write_buffer_bytes + options.block_cache_bytes),
      engine_bytes_(engine_bytes_min_) {}

Result<std::unique_ptr<ColdStore>> ColdStore::Open(storage::BackendOptions options) {
  KIWI_RETURN_IF_ERROR(ClaimColdDirectory(options.path));
  // Resuming rewrites the write buffers, so they must fit well into a reserve of an eighth of the
  // disk (datadir/disk_reserve.h).
  if (const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(options.path); disk.ok()) {
    options.write_buffer_bytes =
        std::min<uint64_t>(options.write_buffer_bytes, disk->total_bytes / 32);
  }
  std::unique_ptr<ColdStore> store(new ColdStore(options));
  KIWI_ASSIGN_OR_RETURN(store->lock_, storage::DirectoryLock::Take(options.path));
  KIWI_RETURN_IF_ERROR(storage::RemoveAll(store->rows_path_));
  options.path = store->rows_path_;
  options.profile = storage::Profile::kCold;
  KIWI_ASSIGN_OR_RETURN(store->backend_, storage::OpenBackend(options));
  KIWI_ASSIGN_OR_RETURN(const storage::MasterKey master, storage::MasterKey::Random());
  {
    MutexLock lock(store->flush_mu_);
    KIWI_ASSIGN_OR_RETURN(store->sealer_, storage::Sealer::Create(master));
    KIWI_ASSIGN_OR_RETURN(store->data_key_, master.Unwrap(store->sealer_->wrapped_key()));
  }
  KIWI_RETURN_IF_ERROR(store->thread_.Start(1s, [raw = store.get()] { raw->Maintain(); }));
  return store;
}

void ColdStore::RemoveLeftovers(const std::string& path) {
  if (!storage::Exists(path + "/" + kColdMarkerName)) return;
  if (const auto lock = storage::DirectoryLock::Take(path); lock.ok())
    (void)storage::RemoveAll(path + "/" + kColdRowsName);
}

void ColdStore::Close() {
  thread_.Stop();
  backend_.reset();
  if (lock_ != nullptr) (void)storage::RemoveAll(rows_path_);  // The next start tries again.
  lock_.reset();
}

RowId ColdStore::Add(std::string_view row) {
  MutexLock lock(mu_);
  open_.ends.push_back(open_.bytes.append(row).size());
  live_bytes_ += row.size() + kRowOverheadBytes;
  buffered_bytes_ += row.size();
  ++live_rows_;
  return open_.first + open_.ends.size() - 1;
}

void ColdStore::Free(RowId id, size_t size) {
  MutexLock lock(mu_);
  freed_.push_back(id);
  live_bytes_ -= size + kRowOverheadBytes;
  freed_bytes_ += size + kRowOverheadBytes;
  --live_rows_;
}

void ColdStore::Pin() {
  MutexLock lock(mu_);
  ++pins_;
}

void ColdStore::Unpin() {
  MutexLock lock(mu_);
  --pins_;
  ApproveDeletions();  // The next checkpoint may begin before the next Flush.
}

// Deletions are written in bursts. In between, the engine's tables hold ascending ids and do not
// overlap, so it moves them between its levels without rewriting them.
void ColdStore::ApproveDeletions() {
  if (pins_ != 0 || freed_bytes_ <= live_bytes_ / 8) return;
  deletable_ = freed_.size();
  freed_bytes_ = 0;
}

Status ColdStore::Flush() {
  MutexLock flushing(flush_mu_);
  KIWI_RETURN_IF_ERROR(FinishWriting());
  {
    MutexLock lock(mu_);
    ApproveDeletions();
    const size_t deletions = std::min(deletable_, kDeletionsPerWrite);
    if (open_.ends.empty() && deletions == 0) return {};
    const auto end = freed_.begin() + static_cast<std::ptrdiff_t>(deletions);
    open_.deleted.assign(freed_.begin(), end);
    freed_.erase(freed_.begin(), end);
    deletable_ -= deletions;
    deleted_since_compaction_ |= deletions != 0;
    const RowId next = open_.first + open_.ends.size();
    writing_ = std::make_shared<const Buffer>(std::exchange(open_, {}));
    open_.first = next;
  }
  return FinishWriting();
}

Status ColdStore::FinishWriting() {
  std::shared_ptr<const Buffer> buffer;
  {
    MutexLock lock(mu_);
    buffer = writing_;
  }
  if (buffer == nullptr) return {};
  Status status = Write(*buffer);
  MutexLock lock(mu_);
  SetFailure(status);
  if (status.ok()) {
    writing_.reset();
    buffered_bytes_ -= buffer->bytes.size();
  }
  return status;
}

void ColdStore::SetFailure(const Status& status) {
  failure_ = status;
  failed_ = !status.ok();
}

// A stored row is the number of its nonce, followed by the sealed bytes.
Status ColdStore::Write(const Buffer& buffer) {
  const std::unique_ptr<storage::WriteBatch> batch = backend_->NewBatch();
  std::string stored;
  for (size_t i = 0; i < buffer.ends.size(); ++i) {
    const std::string key = KeyOfRow(buffer.first + i);
    stored.clear();
    PutFixed(&stored, sealer_->next_number());
    KIWI_RETURN_IF_ERROR(sealer_->Seal(key, buffer.RowAt(i), &stored));
    batch->Put(key, stored);
  }
  for (const RowId id : buffer.deleted) batch->Delete(KeyOfRow(id));
  return backend_->Write({}, batch.get());
}

Status ColdStore::Read(RowId id, std::string* row) {
  std::list<int64_t>::iterator age;
  {
    MutexLock lock(mu_);
    for (const Buffer* const buffer : {&std::as_const(open_), writing_.get()}) {
      if (buffer == nullptr || !buffer->Holds(id)) continue;
      row->assign(buffer->RowAt(id - buffer->first));
      return {};
    }
    age = read_ages_.insert(read_ages_.end(), 0);
  }
  const uint64_t begin = Ticks::Now();
  std::string stored;
  const Status status = backend_->Get({}, KeyOfRow(id), &stored);
  const auto ns = static_cast<int64_t>(Ticks::ToNs(begin, Ticks::Now()));
  {
    MutexLock lock(mu_);
    read_ages_.erase(age);
    // The cap keeps one preempted read from making the next ones look slow.
    average_read_ns_ += (std::min(ns, 4 * kSlowReadNs) - average_read_ns_) / 16;
  }
  return status.ok() ? Unseal(id, stored, row) : status;
}

Status ColdStore::Unseal(RowId id, std::string_view stored, std::string* row) {
  uint64_t number = 0;
  if (!GetFixed(&stored, &number)) return {StatusCode::kCorruption, "the row is cut short"};
  std::unique_ptr<storage::Unsealer> unsealer;
  {
    MutexLock lock(mu_);
    if (!idle_unsealers_.empty()) {
      unsealer = std::move(idle_unsealers_.back());
      idle_unsealers_.pop_back();
    }
  }
  if (unsealer == nullptr) {
    KIWI_ASSIGN_OR_RETURN(unsealer, storage::Unsealer::Create(data_key_));
  }
  Status status = unsealer->Unseal(number, KeyOfRow(id), stored, row);
  MutexLock lock(mu_);
  idle_unsealers_.push_back(std::move(unsealer));
  return status;
}

Status ColdStore::Scan(std::span<const RowId> ids,
                       FunctionRef<Status(size_t, const Result<std::string_view>&)> visit) {
  constexpr int kStepsBeforeSeek = 16;
  const std::unique_ptr<storage::Iterator> rows = backend_->NewIterator({});
  std::string row;
  for (size_t i = 0; i < ids.size(); ++i) {
    const std::string key = KeyOfRow(ids[i]);
    for (int step = 0; step < kStepsBeforeSeek && rows->Valid() && rows->key() < key; ++step)
      rows->Next();
    if (!rows->Valid() || rows->key() < key) rows->Seek(key);
    // The iterator lacks the rows that were in the buffer when it was created.
    const bool found = rows->Valid() && rows->key() == key;
    const Status status = found ? Unseal(ids[i], rows->value(), &row) : Read(ids[i], &row);
    KIWI_RETURN_IF_ERROR(status.ok() ? visit(i, std::string_view(row)) : visit(i, status));
  }
  return {};
}

int64_t ColdStore::AgeReads() {
  MutexLock lock(mu_);
  for (int64_t& age : read_ages_) ++age;
  return read_ages_.empty() ? 0 : read_ages_.front();
}

Status ColdStore::failure() const {
  MutexLock lock(mu_);
  return failure_;
}

bool ColdStore::HasVanished() const { return !storage::Exists(rows_path_); }

int ColdStore::running_reads() const {
  MutexLock lock(mu_);
  return static_cast<int>(read_ages_.size());
}

uint64_t ColdStore::live_bytes() const {
  MutexLock lock(mu_);
  return live_bytes_;
}

bool ColdStore::reads_are_slow() const { return average_read_ns_ > kSlowReadNs; }

void ColdStore::Maintain() {
  // On a tight disk, the reopened engine compacts only after a flush.
  if (failed() && backend_->Resume().ok() && backend_->Flush().ok()) {
    MutexLock lock(mu_);
    if (writing_ == nullptr) SetFailure({});  // Otherwise its write decides.
  }
  for (bool more = true; more && !thread_.stopping();) {
    more = Flush().ok();
    MutexLock lock(mu_);
    more = more && deletable_ != 0;
  }
  const storage::Stats stats = backend_->GetStats();
  disk_bytes_ = stats.disk_bytes;
  engine_bytes_ = std::max(engine_bytes_min_, stats.memory_bytes);
  if (!failed()) CompactIfDue(stats);
}

// An engine compacts only while it is written to, so it would keep the rows of a mass deletion.
void ColdStore::CompactIfDue(const storage::Stats& stats) {
  const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(rows_path_);
  {
    MutexLock lock(mu_);
    const uint64_t kept_bytes = live_bytes_ + freed_bytes_;
    const bool fits = !disk.ok() || disk->free_bytes > kept_bytes;
    // On a tight disk, even the rows of a small store are worth a compaction.
    const bool tight = disk.ok() && disk->free_bytes < 4 * kUncompactedBytesMin;
    const uint64_t tolerated =
        2 * kept_bytes + (tight ? 0 : stats.wal_bytes + kUncompactedBytesMin);
    if (stats.disk_bytes <= tolerated) return;
    if (!std::exchange(deleted_since_compaction_, false) && !(compaction_failed_ && fits)) return;
  }
  const Status status = backend_->Compact();
  disk_bytes_ = backend_->GetStats().disk_bytes;
  compaction_failed_ = !status.ok();
  if (status.ok()) return;
  KIWI_LOG(kWarn, "cannot compact the cold store error=\"{}\"", status.ToString());
  MutexLock lock(mu_);
  SetFailure(status);
}

}  // namespace kiwi::keyspace
