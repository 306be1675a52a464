#include "ctl/drill.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "backup/restore.h"
#include "base/memory_usage.h"
#include "base/mutex.h"
#include "base/process.h"
#include "commands/core/feature_level.h"
#include "commands/scripting/lua/interpreter.h"
#include "ctl/output.h"

namespace kiwi::ctl {

backup::Keys RereadKeys(const backup::Keys& keys) {
  const auto fetched = storage::Keyring::Peek(keys->source(), /*cancelled=*/nullptr);
  return fetched.ok() ? backup::Keys(*fetched) : keys;
}

DrillResult RunDrill(const std::string& dir, const backup::Keys& keys, uint64_t data_bytes,
                     Clock* clock) {
  using enum DrillResult::Verdict;
  static Mutex one_at_a_time;
  MutexLock lock(one_at_a_time);

  // The kernel would kill the whole archiver.
  constexpr uint64_t kOverheadBytes = 128 << 20;
  const uint64_t needed = data_bytes + data_bytes / 4 + kOverheadBytes;
  const uint64_t available =
      std::min(memory::LimitBytes(), memory::AvailableBytes().value_or(UINT64_MAX));
  if (needed > available) {
    return {kSkipped, fmt::format("it needs {} of memory, and {} are available",
                                  DescribeSize(static_cast<int64_t>(needed)),
                                  DescribeSize(static_cast<int64_t>(available)))};
  }
  if (const Status reserved = lua::ReserveApplyInterpreter(); !reserved.ok())
    return {kSkipped, std::string(reserved.message())};

  const Status status = backup::Image::Load({.path = dir, .falls_back = false}, RereadKeys(keys),
                                            commands::SupportedFeatureLevel(), clock)
                            .status();
  ReleaseFreeMemory();
  if (status.ok()) return {};
  const bool inconclusive = status.code() == StatusCode::kNetwork ||
                            status.code() == StatusCode::kNoSpace ||
                            (status.code() == StatusCode::kConfig && keys->source().empty());
  return {inconclusive ? kSkipped : kFailed, std::string(status.message())};
}

}  // namespace kiwi::ctl
