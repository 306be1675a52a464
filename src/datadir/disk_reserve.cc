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
    : cold_store_(ColdStoreBeside(folder)),
      log_(*log),
      checkpoints_(*checkpoints),
      space_(folder,
             cold_store_ == nullptr
                 ? bytes
                 : ReserveBytes(folder,
                                bytes + keyspace::Tier::Get()->options().store.write_buffer_bytes)),
      released_index_(log->FirstIndex()) {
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

Status DiskReserve::Tick() {
  const bool needed = cold_store_ != nullptr && cold_store_->out_of_space();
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
