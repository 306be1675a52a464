#include "ctl/shards/migration_hold.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/random.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kHoldMs = 10'000;
constexpr int64_t kHoldRenewalMs = 1000;

}  // namespace

MigrationHold::MigrationHold(Clock* clock)
    : clock_(clock), id_(std::to_string(EntropySeed() >> 1)) {}

MigrationHold::~MigrationHold() {
  Release();
  for (const std::future<void>& thread : threads_) thread.wait();
}

Status MigrationHold::Acquire(const Topology& topology, const ClusterClientOptions& options) {
  std::vector<std::future<Status>> results;
  for (const Shard& shard : topology.shards) {
    std::promise<Status> result;
    results.push_back(result.get_future());
    auto hold = [this, access = OptionsFor(shard, options), result = std::move(result)]() mutable {
      result.set_value(Tell(access, kHoldMs));
      RenewUntilReleased(std::move(access));
    };
    threads_.push_back(std::async(std::launch::async, std::move(hold)));
  }
  for (size_t i = 0; i < results.size(); ++i) {
    // The backup may be complete even if a handover is stuck.
    if (const Status status = results[i].get(); status.code() != StatusCode::kBusy)
      KIWI_RETURN_IF_ERROR(status.WithContext(topology.shards[i].Label()));
  }
  return {};
}

void MigrationHold::Release() {
  MutexLock lock(mu_);
  released_ = true;
  changed_.NotifyAll();
}

Status MigrationHold::Tell(const ClusterClientOptions& shard, int64_t duration_ms) const {
  KIWI_ASSIGN_OR_RETURN(
      const Value reply,
      ClusterClient(shard, clock_).TellLeader({"SHARD", "HOLD", id_, std::to_string(duration_ms)}));
  return reply.error ? Status(StatusCode::kInvalidArgument, reply.text) : Status();
}

void MigrationHold::RenewUntilReleased(ClusterClientOptions shard) {
  shard.timeout_ms = std::min(shard.timeout_ms, kHoldMs / 2);
  while (!AwaitRelease()) (void)Tell(shard, kHoldMs);
  (void)Tell(shard, 0);
}

bool MigrationHold::AwaitRelease() {
  MutexLock lock(mu_);
  if (!released_) changed_.WaitFor(mu_, std::chrono::milliseconds(kHoldRenewalMs));
  return released_;
}

}  // namespace kiwi::ctl
