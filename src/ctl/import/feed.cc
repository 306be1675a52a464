#include "ctl/import/feed.h"

#include <chrono>
#include <thread>

#include "ctl/output.h"

namespace kiwi::ctl {

Status Reconnect(const FeedContext& context, const Status& why, FunctionRef<Status()> attempt) {
  constexpr int64_t kPatienceNs = 60'000'000'000;
  constexpr int64_t kShortPatienceNs = 2'000'000'000;
  PrintNote(std::string(why.message()) + "; connecting again");
  const int64_t broken_ns = context.clock->MonotonicNs();
  while (true) {
    Status status = attempt();
    if (status.code() != StatusCode::kNetwork) return status;
    const bool hopeless = *context.stop || NobodyListens(context.server->address().address);
    const bool may_give_up = *context.stop || !context.options->until_stopped;
    if (may_give_up &&
        context.clock->MonotonicNs() - broken_ns > (hopeless ? kShortPatienceNs : kPatienceNs)) {
      // Even a closed port does not prove that Kiwi has all writes: the server may have dropped the
      // link before it stopped, or the port may belong to a tunnel that has closed.
      return {StatusCode::kAborted,
              "the source cannot be reached, so Kiwi may lack its last writes: " +
                  std::string(status.message())};
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(500));
  }
}

}  // namespace kiwi::ctl
