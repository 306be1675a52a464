#include "engine/tier_settings.h"

#include <spdlog/fmt/fmt.h>

#include <functional>
#include <optional>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/memory_usage.h"
#include "base/metrics/report.h"
#include "base/numbers.h"
#include "engine/apply_watch.h"
#include "engine/once.h"
#include "storage/fs/filesystem.h"
#include "storage/fs/process_files.h"

namespace kiwi::engine {
namespace {

constexpr int64_t kRestartIntervalNsMin = 600'000 * kNsPerMs;

// Restarts the process, unless the last restart for this reason was recent: the disk is then
// failing, and a node that is down is easier to replace than one that keeps returning.
void RestartForColdStore(const std::string& dir, const std::function<void()>& restart) {
  const std::string note = dir + "/restarted";  // A file in memory, which outlasts only the exec.
  const int64_t now_ns = SystemClock().MonotonicNs();
  const Result<std::optional<std::string>> last = storage::ReadProcessFile(note);
  int64_t last_ns = 0;
  if (last.ok() && *last && ParseInt64(**last, &last_ns) &&
      now_ns - last_ns < kRestartIntervalNsMin) {
    KIWI_LOG(kError, "the cold store has failed again, exiting; replace its disk dir={}", dir);
    return;
  }
  (void)storage::WriteProcessFile(note, std::to_string(now_ns));
  restart();
}

void AwaitColdStore(FunctionRef<void()> wait) {
  const ApplyWatch::Suspension not_the_record;
  wait();
}

}  // namespace

config::Rows TierRows(TierSettings& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bytes(
          "storage.tier-memory", &o.memory_bytes, "0", 0, kUnbounded, 0,
          "Memory for this node's data. Beyond it, idle values move to disk, and keys stay in "
          "memory (docs/guides/capacity.md). maxmemory still limits all data. 0: everything stays "
          "in memory."),
      Text("storage.tier-dir", &o.dir, "", 0,
           "Directory for the values that tier-memory moves to disk; empty: the subdirectory cold "
           "of dir. It is emptied at every start, so it needs no backup."),
      Enum("storage.tier-spill", &o.mode, "idlest", "idlest|all|all-unfetched", kTestOnly,
           "Values that move to disk. all: every value, after each log entry. all-unfetched: in "
           "addition, commands load values while they hold their locks."),
  };
}

std::vector<config::Conflict> FindConflicts(const TierSettings& settings) {
  if (settings.memory_bytes == 0) {
    if (settings.dir.empty() && settings.mode == keyspace::SpillMode::kIdlest) return {};
    return {{"storage.tier-memory", "is 0, so the other tier options would have no effect",
             "a size such as 4gb"}};
  }
  const uint64_t bytes_max = memory::LimitBytes() / 4 * 3;
  if (settings.memory_bytes >= keyspace::TierOptions::kMemoryBytesMin &&
      settings.memory_bytes <= bytes_max) {
    return {};
  }
  return {{"storage.tier-memory",
           fmt::format("must be between {} and {}, which is three quarters of this node's memory",
                       metrics::HumanBytes(keyspace::TierOptions::kMemoryBytesMin),
                       metrics::HumanBytes(bytes_max)),
           "half of the memory"}};
}

Result<keyspace::Tier::Handle> OpenTier(const TierSettings& settings,
                                        const datadir::DataDirOptions& disk) {
  const std::string dir = settings.dir.empty() ? disk.dir + "/cold" : settings.dir;
  if (settings.memory_bytes == 0) {
    keyspace::ColdStore::RemoveLeftovers(dir);
    return keyspace::Tier::Handle();
  }
  keyspace::TierOptions options{
      .memory_bytes = settings.memory_bytes,
      .store = {.name = disk.log_engine == "leveldb" ? "leveldb" : "rocksdb",
                .path = dir,
                .max_open_files = settings.max_open_files,
                .fault_fs = disk.fault_fs},
      .mode = settings.mode,
      .stays = commands::IsReceipt,
      .await_disk = AwaitColdStore,
      .restart = nullptr};
  // A cache has nothing from which to rebuild its data.
  if (disk.restart_now && !disk.cache_mode())
    options.restart = [dir, restart = disk.restart_now] { RestartForColdStore(dir, restart); };
  Result<keyspace::Tier::Handle> tier = keyspace::Tier::Open(std::move(options));
  if (!tier.ok()) return tier.status().WithContext("cannot open the cold store (storage.tier-dir)");
  if (storage::ScratchTakesMemory(dir))
    KIWI_LOG(kWarn, "the cold store is on a file system in memory, so it saves none dir={}", dir);
  return tier;
}

}  // namespace kiwi::engine
