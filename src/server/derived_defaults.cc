#include "server/derived_defaults.h"

#include <algorithm>
#include <array>
#include <bit>
#include <optional>
#include <string>

#include "base/memory_usage.h"
#include "datadir/identity.h"
#include "datadir/options.h"
#include "engine/tier_settings.h"
#include "raft/node/node_options.h"
#include "storage/fs/files.h"

namespace kiwi::server {
namespace {

constexpr uint64_t kProgramBytes = 32 << 20;
constexpr uint64_t kDataMax = uint64_t{1}
                              << 50;  // Keeps a derived value within its option's range.

// Returns true for `--save "" --appendonly no` on a single node, unless one of Kiwi's own options
// says that it uses a disk.
bool DeclinesPersistence(std::span<const config::Value> values, config::IsConfigured configured) {
  const auto value = [values](std::string_view name) { return values[config::IndexOf(name)]; };
  return configured("save") && value("save").words.empty() && configured("appendonly") &&
         value("appendonly").text == "no" && value("raft.port").number == 0 &&
         std::ranges::none_of(
             std::array{"raft.fsync", "raft.log-dir", "storage.encryption-key-file",
                        "storage.encryption-key-command"},
             configured);
}

std::vector<config::DerivedDefault> CacheDefaults(const datadir::DataDirOptions& disk,
                                                  std::span<const config::Value> values,
                                                  config::IsConfigured configured) {
  if (!disk.cache_mode()) {
    // Such a node keeps the other defaults of Redis, so it evicts nothing unless told to.
    if (DeclinesPersistence(values, configured) && datadir::IsUninitialized(datadir::PlaceOf(disk)))
      return {{"storage.backend", "memory"}};
    return {};
  }
  std::vector<config::DerivedDefault> defaults = {{"maxmemory-policy", "allkeys-lrfu"}};
  const std::optional<uint64_t> limit = memory::CgroupLimitBytes();
  // cgroup v1 shows a huge number if there is no limit.
  const bool contained = limit && *limit < memory::PhysicalBytes();
  const bool has_peers = values[config::IndexOf("raft.port")].number != 0;
  const bool scratch_in_memory = has_peers && storage::ScratchTakesMemory(disk.dir);
  auto data_bytes = static_cast<uint64_t>(values[config::IndexOf("maxmemory")].number);
  const uint64_t tier_bytes = config::ReadValues(engine::TierRows, values).memory_bytes;
  if (contained || tier_bytes != 0) {
    const uint64_t derived =
        tier_bytes != 0 ? keyspace::TierOptions::kUsualDataPerByte * std::min(tier_bytes, kDataMax)
                        : CacheMaxmemory(*limit, scratch_in_memory);
    defaults.push_back({"maxmemory", std::to_string(derived)});
    if (data_bytes == 0) data_bytes = derived;
  }
  if (contained && tier_bytes == 0) {
    // When the size of the values changes, sparse pages can take as much memory as the data.
    defaults.push_back({"storage.activedefrag", "yes"});
    defaults.push_back({"storage.active-defrag-ignore-bytes", std::to_string(*limit / 32 + 1)});
  }
  // Half of the log's limit must hold the writes that arrive while a member copies the data.
  const raft::NodeOptions node = config::ReadValues(raft::NodeRows, values);
  const uint64_t wanted =
      contained && scratch_in_memory
          ? *limit / 4
          : std::max(node.checkpoints.log_max_bytes, 2 * std::min(data_bytes, kDataMax));
  // The limit of the log may not be below these two options.
  const auto log_bytes =
      std::max<uint64_t>({wanted, node.checkpoints.growth_bytes, node.max_entry_bytes});
  defaults.push_back({"raft.log-max-bytes", std::to_string(log_bytes)});
  return defaults;
}

// Writes stop at 90 % of the container, so one unit must fit into the rest. The setting is
// replicated, and the smallest voter decides (cluster/settings/cluster_config.h).
void AddGrowthLimit(uint64_t tier_bytes, std::vector<config::DerivedDefault>* defaults) {
  constexpr uint64_t kContainerBytesMax = uint64_t{4} << 30;
  const std::optional<uint64_t> limit = memory::CgroupLimitBytes();
  if (limit && *limit <= kContainerBytesMax) {
    defaults->push_back(
        {"storage.apply-growth-limit", std::to_string(std::bit_floor(*limit / 16 * 4 / 3))});
  } else if (tier_bytes != 0) {
    // The limit would otherwise follow maxmemory, which may be several times the memory.
    defaults->push_back({"storage.apply-growth-limit", "512mb"});
  }
}

// Spilling frees values all over the heap, and leaves their pages sparse if their sizes change.
void AddTierDefaults(uint64_t tier_bytes, std::vector<config::DerivedDefault>* defaults) {
  if (tier_bytes == 0) return;
  defaults->push_back({"storage.activedefrag", "yes"});
  defaults->push_back({"storage.active-defrag-ignore-bytes", std::to_string(tier_bytes / 8 + 1)});
}

}  // namespace

// The remaining third is for the log, the clients' buffers and the allocator's slack.
uint64_t CacheMaxmemory(uint64_t limit_bytes, bool holds_checkpoint) {
  const uint64_t usable = limit_bytes - std::min(kProgramBytes, limit_bytes / 2);
  return usable / 3 * (holds_checkpoint ? 1 : 2);
}

std::vector<config::DerivedDefault> DeriveServerDefaults(std::span<const config::Value> values,
                                                         config::IsConfigured configured) {
  datadir::DataDirOptions disk = config::ReadValues(datadir::DataDirRows, values);
  const bool is_image = values[config::IndexOf("runtime.container")].number != 0;
  if (is_image && !configured("dir")) disk.dir = ".";
  std::vector<config::DerivedDefault> defaults = CacheDefaults(disk, values, configured);
  const uint64_t tier_bytes = config::ReadValues(engine::TierRows, values).memory_bytes;
  AddGrowthLimit(tier_bytes, &defaults);
  AddTierDefaults(tier_bytes, &defaults);
  if (std::ranges::any_of(
          std::array{"runtime.priority.weight-high", "runtime.priority.weight-normal",
                     "runtime.priority.weight-low"},
          configured))
    defaults.push_back({"runtime.priority.scheduling", "weighted"});
  if (!is_image) return defaults;
  defaults.push_back({"dir", "."});
  defaults.push_back({"bind", "* -::*"});
  if (values[config::IndexOf("raft.port")].number != 0) return defaults;
  defaults.push_back({"protected-mode", "private"});
  // Jobs copy the RDB file, and the old image must find current data if its name is put back.
  if (!disk.cache_mode()) defaults.push_back({"save", "3600 1 300 100 60 10000"});
  return defaults;
}

}  // namespace kiwi::server
