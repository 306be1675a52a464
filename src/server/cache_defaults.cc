#include "server/cache_defaults.h"

#include <algorithm>
#include <optional>
#include <string>

#include "datadir/options.h"
#include "raft/node/node_options.h"
#include "request/memory/usage.h"
#include "storage/fs/files.h"

namespace kiwi::server {
namespace {

constexpr uint64_t kProgramBytes = 32 << 20;

}  // namespace

// The remaining third is for the log of a member that catches up, which may take an eighth of the
// limit, for the clients' buffers, and for the allocator's slack.
uint64_t CacheMaxmemory(uint64_t limit_bytes, bool holds_checkpoint) {
  const uint64_t usable = limit_bytes - std::min(kProgramBytes, limit_bytes / 2);
  return usable / 3 * (holds_checkpoint ? 1 : 2);
}

std::vector<config::DerivedDefault> DeriveCacheDefaults(std::span<const config::Value> values) {
  const datadir::DataDirOptions disk = config::ReadValues(datadir::DataDirRows, values);
  if (!disk.cache_mode()) return {};
  std::vector<config::DerivedDefault> defaults = {{"maxmemory-policy", "allkeys-lrfu"}};
  // cgroup v1 shows a huge number if there is no limit.
  const std::optional<uint64_t> limit = memory::CgroupLimitBytes();
  if (!limit || *limit >= memory::PhysicalBytes()) return defaults;

  const bool has_peers = values[config::IndexOf("raft.port")].number != 0;
  const bool holds_checkpoint = has_peers && storage::ScratchTakesMemory(disk.dir);
  defaults.push_back({"maxmemory", std::to_string(CacheMaxmemory(*limit, holds_checkpoint))});
  // The limit of the log may not be below these two options.
  const raft::NodeOptions node = config::ReadValues(raft::NodeRows, values);
  const auto log_bytes =
      std::max<uint64_t>({*limit / 4, node.checkpoints.growth_bytes, node.max_entry_bytes});
  defaults.push_back({"raft.log-max-bytes", std::to_string(log_bytes)});
  return defaults;
}

}  // namespace kiwi::server
