#include "datadir/disk_reserve.h"

#include <sys/stat.h>

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "keyspace/tier/tier.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr uint64_t kUsualReserveBytes = uint64_t{64} << 20;
constexpr uint64_t kReservesPerDisk = 8;

// Returns the cold store of this process if it is on the file system of `folder`, or else null.
const keyspace::ColdStore* ColdStoreBeside(const std::string& folder) {
  keyspace::Tier* const tier = keyspace::Tier::Get();
  struct stat log{};
  struct stat cold{};
  const bool beside = tier != nullptr && stat(folder.c_str(), &log) == 0 &&
                      stat(tier->options().store.path.c_str(), &cold) == 0 &&
                      log.st_dev == cold.st_dev;
  return beside ? &tier->store() : nullptr;
}

}  // namespace

uint64_t ReserveBytes(const std::string& folder, uint64_t write_buffer_bytes) {
  const uint64_t wanted = std::max(kUsualReserveBytes, write_buffer_bytes);
  const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
  return disk.ok() ? std::min(wanted, disk->total_bytes / kReservesPerDisk) : wanted;
}

Status CheckFreeSpace(const std::string& folder) {
  const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
  if (!disk.ok() || disk->free_bytes >= ReserveBytes(folder, 0) / 2) return {};
  return {StatusCode::kNoSpace,
          "the disk of " + folder + " is full; free some space, or stop that node"};
}

DiskReserve::DiskReserve(const std::string& folder, uint64_t bytes, raft::DurableLog* log,
                         raft::CheckpointScheduler* checkpoints)
    : folder_(folder),
      cold_store_(ColdStoreBeside(folder)),
      bytes_(cold_store_ == nullptr
                 ? bytes
                 : ReserveBytes(folder,
                                bytes + keyspace::Tier::Get()->options().store.write_buffer_bytes)),
      log_(*log),
      checkpoints_(*checkpoints),
      space_(folder, bytes_),
      released_index_(log->FirstIndex()),
      peak_bytes_(cold_store_ == nullptr ? 0 : cold_store_->live_bytes()),
      next_peak_bytes_(peak_bytes_) {
  if (!space_.Take()) Release();
}

void DiskReserve::Release() {
  MutexLock lock(mu_);
  space_.Release();
  if (checkpoints_.disk_full()) return;
  checkpoints_.SetDiskFull(true);
  KIWI_LOG(kError,
           "the disk of the Raft log is out of space, refusing writes that add data; enlarge it, "
           "remove other files, or delete keys");
}

bool DiskReserve::ColdStoreLacksSpace() {
  const uint64_t live = cold_store_->live_bytes();
  const raft::CheckpointScheduler::Stats stats = checkpoints_.stats();
  MutexLock lock(mu_);
  if (std::exchange(checkpoints_seen_, stats.succeeded) != stats.succeeded)
    peak_bytes_ = std::exchange(next_peak_bytes_, live);
  peak_bytes_ = std::max(peak_bytes_, live);
  next_peak_bytes_ = stats.running ? std::max(next_peak_bytes_, live) : live;

  // A restart first removes the store, including the deleted rows that are still on the disk.
  const uint64_t lacking =
      peak_bytes_ - std::min(peak_bytes_, std::max(live, cold_store_->disk_bytes()));
  const uint64_t released = checkpoints_.disk_full() ? bytes_ : 0;
  const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder_);
  if (lacking == 0 || !disk.ok() || disk->free_bytes >= lacking + released)
    return cold_store_->out_of_space();
  // Values are freed in the background, so no entry may have been applied since the checkpoint.
  if (stats.ok && !stats.running) (void)checkpoints_.Request();
  return true;
}

Status DiskReserve::Tick() {
  const bool needed = cold_store_ != nullptr && ColdStoreLacksSpace();
  if (needed) Release();
  MutexLock lock(mu_);
  if (!checkpoints_.disk_full()) return {};
  if (const raft::LogIndex first = log_.FirstIndex();
      std::exchange(released_index_, first) != first)
    KIWI_RETURN_IF_ERROR(log_.ReleaseAllSpace());
  if (needed || !space_.Take()) return {};
  checkpoints_.SetDiskFull(false);
  KIWI_LOG(kInfo, "the disk of the Raft log has space again, accepting all writes");
  return {};
}

}  // namespace kiwi::datadir
