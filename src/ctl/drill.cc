#include "ctl/drill.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstddef>
#include <utility>

#include "backup/archive_reader.h"
#include "backup/restore.h"
#include "base/memory_usage.h"
#include "base/mutex.h"
#include "base/process.h"
#include "commands/core/feature_level.h"
#include "commands/scripting/lua/interpreter.h"
#include "ctl/output.h"
#include "keyspace/tier/tier.h"

namespace kiwi::ctl {
namespace {

// Fails if the data may not fit, because the kernel would kill the whole archiver.
Status PrepareDrillMemory(uint64_t data_bytes) {
  constexpr uint64_t kOverheadBytes = 128 << 20;
  if (const keyspace::Tier* const tier = keyspace::Tier::Get())
    data_bytes = std::min(data_bytes, tier->options().memory_bytes);
  const uint64_t needed = data_bytes + data_bytes / 4 + kOverheadBytes;
  const uint64_t available =
      std::min(memory::LimitBytes(), memory::AvailableBytes().value_or(UINT64_MAX));
  if (needed <= available) return lua::ReserveApplyInterpreter();
  return {StatusCode::kBusy, fmt::format("it needs {} of memory, and {} are available",
                                         DescribeSize(static_cast<int64_t>(needed)),
                                         DescribeSize(static_cast<int64_t>(available)))};
}

Status DrillPeriod(const std::string& dir, const backup::Keys& keys, const backup::Backup& period) {
  KIWI_ASSIGN_OR_RETURN(const backup::Reader archive, backup::Reader::Open(dir, keys));
  if (archive.manifest().backups.empty())
    return {StatusCode::kCorruption, "the manifest of " + dir + " has lost its backups"};
  return backup::Image::Verify(archive, period, period.drill.last_index, keys,
                               commands::SupportedFeatureLevel());
}

}  // namespace

backup::Keys RereadKeys(const backup::Keys& keys) {
  const auto fetched = storage::Keyring::Peek(keys->source(), /*cancelled=*/nullptr);
  return fetched.ok() ? backup::Keys(*fetched) : keys;
}

std::vector<backup::Backup> PlanDrill(const backup::Manifest& manifest, int64_t unix_ms,
                                      int64_t complete_unix_ms) {
  const std::vector<backup::Backup>& backups = manifest.backups;
  std::vector<size_t> chosen;
  std::vector<size_t> verified;
  size_t added = 0;
  for (size_t i = 0; i < backups.size(); ++i) {
    const backup::DrillOutcome& last = backups[i].drill;
    const bool due =
        i + 1 == backups.size() || !last.fault.empty() || last.last_index < manifest.EndOfPeriod(i);
    (due ? chosen : verified).push_back(i);
    if (last.unix_ms == 0) ++added;
  }
  // Repeat as many periods as were added, so that the turns keep pace with any --backup-every.
  std::ranges::sort(verified, {},
                    [&backups](size_t i) { return std::pair(backups[i].drill.unix_ms, i); });
  verified.resize(std::min(verified.size(), std::max<size_t>(added, 1)));
  chosen.insert(chosen.end(), verified.begin(), verified.end());
  std::ranges::sort(chosen);

  std::vector<backup::Backup> plan;
  for (const size_t i : chosen) {
    backup::Backup& period = plan.emplace_back(backups[i]);
    if (period.data_bytes == 0) period.data_bytes = backups.back().data_bytes;
    const int64_t end_unix_ms = i + 1 < backups.size() ? backups[i + 1].unix_ms : complete_unix_ms;
    period.drill = {.unix_ms = unix_ms,
                    .last_index = manifest.EndOfPeriod(i),
                    .until_unix_ms = std::max(period.unix_ms, end_unix_ms),
                    .fault = {}};
  }
  return plan;
}

DrillResult RunDrill(const std::string& dir, const backup::Keys& keys,
                     std::vector<backup::Backup> plan) {
  static Mutex one_at_a_time;
  MutexLock lock(one_at_a_time);

  const backup::Keys current = RereadKeys(keys);
  DrillResult result;
  for (backup::Backup& period : plan) {
    const Status prepared = PrepareDrillMemory(period.data_bytes);
    const Status status = prepared.ok() ? DrillPeriod(dir, current, period) : prepared;
    ReleaseFreeMemory();
    if (!prepared.ok() || status.code() == StatusCode::kNetwork ||
        status.code() == StatusCode::kNoSpace ||
        (status.code() == StatusCode::kConfig && keys->source().empty())) {
      result.obstacle = status.message();
      continue;
    }
    period.drill.fault = status.message();
    result.drilled.push_back(std::move(period));
  }
  return result;
}

}  // namespace kiwi::ctl
