#include "raft/log/segment_pool.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstring>
#include <iterator>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "raft/log/segment_format.h"

namespace kiwi::raft {
namespace {

// If two calls of Take are less than this far apart, the log is growing too quickly for new files
// to be zeroed.
constexpr int64_t kQuickNs = 2'000'000'000;

Status EmptyFirstBlock(storage::BlockFile* file) {
  storage::BlockBuffer block;
  block.Resize(storage::kBlockBytes, 0);
  std::memset(block.data(), 0, storage::kBlockBytes);
  return file->Write(0, {block.data(), storage::kBlockBytes}, true);
}

}  // namespace

SegmentPool::SegmentPool(storage::BlockFolder* folder, uint64_t file_bytes,
                         storage::FailureLatch* failures)
    : folder_(*folder), failures_(*failures), file_bytes_(file_bytes) {}

SegmentPool::~SegmentPool() {
  {
    MutexLock lock(mu_);
    ending_ = true;
  }
  wanted_.NotifyAll();
  thread_.Stop();
}

void SegmentPool::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  while (busy_) done_.Wait(mu_);
  free_.clear();
  returned_.clear();
  unsynced_.clear();
  surplus_ = 0;
}

Status SegmentPool::Start(std::vector<SegmentFile> free, uint64_t last_number) {
  MutexLock lock(mu_);
  free_.assign(std::make_move_iterator(free.begin()), std::make_move_iterator(free.end()));
  last_number_ = std::max(last_number_, last_number);
  taken_ns_ = SystemClock().MonotonicNs();
  grows_slowly_ = false;
  failure_ = {};
  stopped_ = false;
  wanted_.NotifyAll();
  return thread_.StartLoop([this] { Run(); });
}

Result<SegmentFile> SegmentPool::Create(uint64_t number, uint64_t bytes,
                                        storage::BlockFolder::Blocks blocks) {
  SegmentFile created;
  created.name = fmt::format("{:06}{}", number, kSegmentSuffix);
  KIWI_ASSIGN_OR_RETURN(created.file, folder_.Create(created.name, bytes, blocks));
  return created;
}

Result<SegmentFile> SegmentPool::TakeNew(uint64_t bytes) {
  uint64_t number = 0;
  {
    MutexLock lock(mu_);
    number = ++last_number_;
  }
  // Allocate the blocks without zeroing them: the caller is waiting, and zeroing costs more than
  // the metadata update that it saves.
  return Create(number, std::max<uint64_t>(file_bytes_, storage::RoundUpToBlock(bytes)),
                storage::BlockFolder::Blocks::kReserved);
}

Result<SegmentFile> SegmentPool::Take(uint64_t bytes) {
  if (bytes > file_bytes_) return TakeNew(bytes);
  MutexLock lock(mu_);
  ++taken_;
  const int64_t now_ns = SystemClock().MonotonicNs();
  grows_slowly_ = now_ns - std::exchange(taken_ns_, now_ns) >= kQuickNs;
  failure_ = {};  // Lets the background thread try again to create a file.
  wanted_.NotifyAll();
  if (free_.empty() && in_slow_io_) {  // The background thread is busy, so create a file here.
    const uint64_t number = ++last_number_;
    mu_.Unlock();
    Result<SegmentFile> created =
        Create(number, file_bytes_, storage::BlockFolder::Blocks::kReserved);
    mu_.Lock();
    if (created.ok()) return created;
  }
  while (free_.empty() && (failure_.ok() || busy_)) done_.Wait(mu_);
  if (free_.empty()) return failure_;
  SegmentFile file = std::move(free_.front());
  free_.pop_front();
  wanted_.NotifyAll();
  return file;
}

void SegmentPool::Give(SegmentFile file) {
  MutexLock lock(mu_);
  returned_.push_back(std::move(file));
  wanted_.NotifyAll();
}

void SegmentPool::SyncSoon(std::shared_ptr<storage::SectorWriter> full) {
  MutexLock lock(mu_);
  unsynced_.push_back(std::move(full));
  wanted_.NotifyAll();
}

void SegmentPool::Shrink() {
  MutexLock lock(mu_);
  const size_t kept = std::max(taken_, taken_before_) + 1;
  const size_t all = free_.size() + returned_.size();
  surplus_ = all > kept ? all - kept : 0;
  taken_before_ = std::exchange(taken_, 0);
  wanted_.NotifyAll();
}

void SegmentPool::Trim() {
  MutexLock lock(mu_);
  surplus_ = std::max<size_t>(free_.size() + returned_.size(), 1) - 1;
  wanted_.NotifyAll();
}

Status SegmentPool::Settle() {
  MutexLock lock(mu_);
  while (busy_ || HasWork()) done_.Wait(mu_);
  return failure_;
}

uint64_t SegmentPool::free_bytes() const {
  MutexLock lock(mu_);
  uint64_t bytes = 0;
  for (const SegmentFile& file : free_) bytes += file.file->size();
  return bytes;
}

bool SegmentPool::HasWork() const {
  if (stopped_) return false;
  return !returned_.empty() || !unsynced_.empty() || (surplus_ > 0 && !free_.empty()) ||
         (free_.empty() && failure_.ok());
}

void SegmentPool::Run() {
  MutexLock lock(mu_);
  while (!ending_) {
    if (!HasWork()) {
      wanted_.Wait(mu_);
      continue;
    }
    busy_ = true;
    if (!returned_.empty()) {
      SegmentFile file = std::move(returned_.front());
      returned_.pop_front();
      PrepareReturned(std::move(file));
    } else if (free_.empty() && failure_.ok()) {
      CreateSpare();
    } else if (!unsynced_.empty()) {
      const std::shared_ptr<storage::SectorWriter> full = std::move(unsynced_.front());
      unsynced_.pop_front();
      in_slow_io_ = true;
      mu_.Unlock();
      (void)failures_.Record(full->Sync());
      mu_.Lock();
      in_slow_io_ = false;
    } else {
      RemoveSurplus();
    }
    busy_ = false;
    done_.NotifyAll();
  }
}

void SegmentPool::PrepareReturned(SegmentFile file) {
  const bool usual_size = file.file->size() == file_bytes_;
  mu_.Unlock();
  Status status = usual_size ? EmptyFirstBlock(file.file.get()) : folder_.Remove(file.name);
  if (!status.ok() && usual_size) (void)folder_.Remove(file.name);
  mu_.Lock();
  if (status.ok() && usual_size) {
    free_.push_back(std::move(file));
  } else if (!status.ok()) {
    KIWI_LOG(kWarn, "cannot reuse a segment of the Raft log file={} error=\"{}\"", file.name,
             status.ToString());
  }
}

void SegmentPool::RemoveSurplus() {
  const SegmentFile file = std::move(free_.back());
  free_.pop_back();
  --surplus_;
  mu_.Unlock();
  const Status status = folder_.Remove(file.name);
  mu_.Lock();
  if (!status.ok()) {
    KIWI_LOG(kWarn, "cannot remove a free segment of the Raft log error=\"{}\"", status.ToString());
  }
}

void SegmentPool::CreateSpare() {
  const uint64_t number = ++last_number_;
  const auto blocks = grows_slowly_ ? storage::BlockFolder::Blocks::kWritten
                                    : storage::BlockFolder::Blocks::kReserved;
  in_slow_io_ = grows_slowly_;
  mu_.Unlock();
  Result<SegmentFile> file = Create(number, file_bytes_, blocks);
  mu_.Lock();
  in_slow_io_ = false;
  if (file.ok()) {
    free_.push_back(*std::move(file));
  } else {
    failure_ = file.status();
  }
}

}  // namespace kiwi::raft
