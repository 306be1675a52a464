#include "server/shard_vitals.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <optional>
#include <string>
#include <system_error>
#include <thread>

#include "server/stats/system_memory.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

std::string MachineName(const config::Config& config) {
  if (std::string host = config.Get<"shard.host">(); !host.empty()) return host;
  std::array<char, 256> name{};
  (void)gethostname(name.data(), name.size() - 1);
  return name.data();
}

uint64_t MachineLoadPercent() {
  double load = 0;
  if (getloadavg(&load, 1) != 1) return 0;
  return static_cast<uint64_t>(100 * load / std::max(1U, std::thread::hardware_concurrency()));
}

shard::Space MachineMemory() {
  const uint64_t physical = PhysicalBytes();
  const shard::Space machine{physical, AvailableBytes().value_or(physical)};
  const std::optional<uint64_t> limit = CgroupLimitBytes();
  if (!limit) return machine;
  const shard::Space group{*limit, *limit - std::min(*limit, ResidentBytes())};
  return group.free_bytes < machine.free_bytes ? group : machine;
}

shard::Space FullestDisk(const config::Config& config) {
  shard::Space fullest;
  for (const std::string& folder : {config.Get<"dir">(), config.Get<"raft.log-dir">()}) {
    const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
    if (!disk.ok() || (fullest.total_bytes != 0 && fullest.free_bytes <= disk->free_bytes))
      continue;
    fullest = {disk->total_bytes, disk->free_bytes};
  }
  return fullest;
}

}  // namespace

shard::Policy BalancerPolicyOf(const config::Config& config) {
  return {.dead_ms = config.Get<"shard.replace-after-ms">(),
          .ill_ms = config.Get<"shard.ill-after-ms">(),
          .rest_ms = config.Get<"shard.rest-ms">(),
          .migration_bytes = static_cast<uint64_t>(config.Get<"shard.migration-bytes">())};
}

shard::Vitals MeasureMachine(const config::Config& config) {
  return {.host = MachineName(config),
          .zone = config.Get<"availability-zone">(),
          .load_percent = MachineLoadPercent(),
          .memory = MachineMemory(),
          .disk = FullestDisk(config)};
}

}  // namespace kiwi::server
