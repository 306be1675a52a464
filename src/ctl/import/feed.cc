#include "ctl/import/feed.h"

#include "base/runtime/runtime.h"
#include "ctl/output.h"

namespace kiwi::ctl {

Status Reconnect(const FeedContext& context, const Status& why, FunctionRef<Status()> attempt) {
  constexpr int64_t kReconnectTimeoutNs = 60'000'000'000;
  constexpr int64_t kShortTimeoutNs = 2'000'000'000;
  PrintNote(std::string(why.message()) + "; connecting again");
  const int64_t broken_ns = context.clock->MonotonicNs();
  for (runtime::Backoff backoff(100ms, 500ms);;) {
    Status status = attempt();
    if (status.code() != StatusCode::kNetwork) return status;
    const bool fail_fast = *context.stop || NobodyListens(context.server->address().address);
    const int64_t timeout_ns = fail_fast ? kShortTimeoutNs : kReconnectTimeoutNs;
    const bool may_give_up = *context.stop || !context.options->until_stopped;
    if (may_give_up && context.clock->MonotonicNs() - broken_ns > timeout_ns) {
      // Even a closed port does not prove that Kiwi has all writes: the server may have dropped the
      // link before it stopped, or the port may belong to a tunnel that has closed.
      return {StatusCode::kAborted,
              "the source cannot be reached, so Kiwi may lack its last writes: " +
                  std::string(status.message())};
    }
    runtime::Pause(backoff.Next());
  }
}

}  // namespace kiwi::ctl
