// Watches the paused source of a cutover while its clients move to Kiwi.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <string>

#include "base/clock.h"
#include "ctl/import/import_report.h"
#include "ctl/import/redis_source.h"
#include "ctl/import/source_fence.h"

namespace kiwi::ctl {

// A write that arrives at the source now is reported and not forwarded, because Kiwi may have a newer value.
// One thread.
class CutoverWatch {
 public:
  // `fence` must be committed, and Kiwi must have all that the `sources` have sent so far.
  CutoverWatch(std::deque<RedisSource>* sources, SourceFence* fence, ImportReport* report,
               Clock* clock)
      : sources_(sources), fence_(fence), report_(report), clock_(clock) {}

  // Returns once no application is connected to the source, or after one last look once `stop` is set. Without
  // `wait`, it looks only once. Returns kAborted if the source may have taken writes that it cannot list.
  Status Run(bool wait, const std::atomic<bool>& stop);

 private:
  // Returns who has not moved yet, or an empty string.
  Result<std::string> Look();
  // Reports the writes that the server has executed until now. A server that is away is passed over.
  Status ReadWrites(RedisSource* source);
  void ReportWrite(const RedisSource& source, const Command& command);

  std::deque<RedisSource>* const sources_;
  SourceFence* const fence_;
  ImportReport* const report_;
  Clock* const clock_;
  std::map<Address, uint64_t> reported_changes_;
};

}  // namespace kiwi::ctl
