#include "search/node/background.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/memory_usage.h"
#include "base/process.h"

namespace kiwi::search {

void WakeForRound(runtime::Service& thread, std::function<runtime::Duration()> round) {
  if (thread.started()) return thread.Wake();
  const Status started =
      thread.Start(runtime::Service::kNever, [&thread, round = std::move(round)] {
        const runtime::Duration pause = round();
        if (pause == runtime::Service::kNever) ReleaseThreadCache();
        thread.WakeAfter(pause);
      });
  thread.Wake();  // Another caller may have started it just now.
  static LogLimiter limiter(60'000);
  if (!started.ok() && limiter.Due())
    KIWI_LOG(kWarn, "search indexes are not maintained error=\"{}\"", started.message());
}

bool MachineHasRoom(uint64_t bytes) {
  constexpr uint64_t kReserveBytesMax = uint64_t{256} << 20;
  const std::optional<uint64_t> group = memory::CgroupLimitBytes();
  const uint64_t total = std::min(memory::PhysicalBytes(), group.value_or(UINT64_MAX));
  const uint64_t needed = bytes + std::min(total / 10, kReserveBytesMax);
  return memory::AvailableBytes().value_or(UINT64_MAX) >= needed &&
         (!group || memory::PrivateBytes() + needed <= *group);
}

}  // namespace kiwi::search
