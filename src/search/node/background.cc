#include "search/node/background.h"

#include <cstddef>
#include <utility>

#include "base/log.h"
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

uint64_t LastingRoomBytes() {
  memory::Account& account = memory::Account::OfProcess();
  uint64_t bytes = account.Capacity();
  for (size_t use = 0; use < memory::kUseNames.size(); ++use)
    bytes += account.reserved(static_cast<memory::Use>(use));
  return bytes;
}

}  // namespace kiwi::search
