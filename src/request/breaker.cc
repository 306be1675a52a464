#include "request/breaker.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/log.h"

namespace kiwi::request {

using scheduler::FailureKind;
using scheduler::Priority;

Breaker::Breaker(const BreakerSettings& settings) : circuit_(settings.circuit) {
  StoreLimits(settings);
}

void Breaker::StoreLimits(const BreakerSettings& settings) {
  enabled_.store(settings.circuit.enabled, std::memory_order_relaxed);
  for (size_t l = 0; l < scheduler::kPriorityCount; ++l) {
    const int64_t timeout = settings.timeout_ms[l] * kNsPerMs;
    const int64_t deadline = settings.queue_deadline_ms[l] * kNsPerMs;
    timeout_ns_[l].store(timeout, std::memory_order_relaxed);
    queue_deadline_ns_[l].store(deadline != 0 ? deadline : timeout / 2, std::memory_order_relaxed);
  }
}

Breaker::Admission Breaker::Admit(Priority level, bool may_probe, int64_t now_ns) {
  MutexLock lock(mu_);
  const Admission admission = circuit_.Admit(level, may_probe, now_ns / kNsPerMs);
  Publish();
  return admission;
}

void Breaker::Record(Priority level, const scheduler::BreakerCounts& counts, int64_t now_ns) {
  MutexLock lock(mu_);
  circuit_.Record(level, counts, now_ns / kNsPerMs);
  Publish();
}

void Breaker::EndProbe(Priority level, uint64_t probe, ProbeResult result, int64_t now_ns) {
  MutexLock lock(mu_);
  circuit_.EndProbe(level, probe, result, now_ns / kNsPerMs);
  Publish();
}

void Breaker::Tick(int64_t now_ns) {
  MutexLock lock(mu_);
  circuit_.Tick(now_ns / kNsPerMs);
  Publish();
}

void Breaker::SetSettings(const BreakerSettings& settings, int64_t now_ns) {
  StoreLimits(settings);
  MutexLock lock(mu_);
  circuit_.SetOptions(settings.circuit, now_ns / kNsPerMs);
  Publish();
}

void Breaker::Publish() {
  const uint64_t unlogged = circuit_.transition_count() - transitions_logged_;
  if (unlogged == 0) return;
  transitions_logged_ = circuit_.transition_count();
  uint32_t states = 0;
  for (size_t l = 0; l < scheduler::kPriorityCount; ++l) {
    const auto level = static_cast<Priority>(l);
    states |= static_cast<uint32_t>(circuit_.state(level)) << Shift(level);
  }
  states_.store(states, std::memory_order_relaxed);
  const auto& all = circuit_.transitions();
  for (size_t i = all.size() - std::min<size_t>(unlogged, all.size()); i < all.size(); ++i) {
    KIWI_LOG(kWarn, "circuit breaker priority={} from={} to={} cause={} failures={} requests={}",
             PriorityName(all[i].level), BreakerStateName(all[i].from), BreakerStateName(all[i].to),
             BreakerCauseName(all[i].cause), all[i].failures, all[i].requests);
  }
}

std::string Breaker::RefusalText(Priority level) {
  return "TRYAGAIN the circuit breaker of priority " + std::string(PriorityName(level)) +
         " is open, because too many of its requests failed or took too long. Nothing was done; "
         "retry later.";
}

BreakerStatus Breaker::Status(int64_t now_ns) const {
  BreakerStatus status;
  status.enabled = enabled();
  status.now_ms = now_ns / kNsPerMs;
  MutexLock lock(mu_);
  for (size_t l = 0; l < scheduler::kPriorityCount; ++l) {
    const auto level = static_cast<Priority>(l);
    status.levels[l] = {.state = circuit_.state(level),
                        .opened = circuit_.opened(level),
                        .refused = refused_[l].load(std::memory_order_relaxed),
                        .totals = circuit_.totals(level),
                        .window = circuit_.InWindow(level)};
  }
  status.transitions = circuit_.transitions();
  return status;
}

// --- outcomes of one loop ---

using ProbeResult = Breaker::ProbeResult;

namespace {

void Unlink(WatchedBatch& batch) {
  batch.older->newer = batch.newer;
  batch.newer->older = batch.older;
  batch.older = batch.newer = nullptr;
}

}  // namespace

BreakerWatch::BreakerWatch(Breaker* breaker) : breaker_(breaker) {
  for (WatchedBatch& level : levels_) level.older = level.newer = &level;
}

void BreakerWatch::Begin(WatchedBatch& batch) {
  WatchedBatch& end = levels_[static_cast<size_t>(batch.level)];
  batch.older = end.older;
  batch.newer = &end;
  end.older->newer = &batch;
  end.older = &batch;
}

void BreakerWatch::End(WatchedBatch& batch, BatchEnd end, int64_t now_ns) {
  if (!batch.watched()) return;
  Unlink(batch);
  if (end == BatchEnd::kProvedNothing) return EndProbe(batch, ProbeResult::kProvedNothing, now_ns);
  if (end == BatchEnd::kStorageError) return Fail(batch, FailureKind::kStorage, now_ns);
  if (now_ns - batch.since_ns > breaker_->timeout_ns(batch.level)) {
    return Fail(batch, FailureKind::kTimeout, now_ns);
  }
  if (end == BatchEnd::kQueuedTooLong) return Fail(batch, FailureKind::kQueue, now_ns);
  ++counts_[static_cast<size_t>(batch.level)].succeeded;
  EndProbe(batch, ProbeResult::kSucceeded, now_ns);
}

void BreakerWatch::Sweep(int64_t now_ns) {
  // Start with the lowest priority level: if two levels time out after a stall, the breaker must
  // open for the lower one first.
  for (size_t l = scheduler::kPriorityCount; l-- > 0;) {
    const auto level = static_cast<scheduler::Priority>(l);
    const int64_t timeout_ns = breaker_->timeout_ns(level);
    for (WatchedBatch* oldest = levels_[l].newer;
         oldest != &levels_[l] && now_ns - oldest->since_ns > timeout_ns;
         oldest = levels_[l].newer) {
      Unlink(*oldest);
      Fail(*oldest, FailureKind::kTimeout, now_ns);
    }
    const scheduler::BreakerCounts counts = std::exchange(counts_[l], {});
    if (counts.requests() > 0) breaker_->Record(level, counts, now_ns);
  }
  // Even without new failures, a level's breaker may open as old successes leave its time window.
  breaker_->Tick(now_ns);
}

void BreakerWatch::Fail(WatchedBatch& batch, FailureKind kind, int64_t now_ns) {
  if (kind == FailureKind::kTimeout && breaker_->WasLeaderlessSince(batch.since_ns)) {
    return EndProbe(batch, ProbeResult::kProvedNothing, now_ns);
  }
  counts_[static_cast<size_t>(batch.level)].Fail(kind);
  EndProbe(batch, ProbeResult::kFailed, now_ns);
}

void BreakerWatch::EndProbe(WatchedBatch& batch, ProbeResult result, int64_t now_ns) {
  if (batch.probe == 0) [[likely]]
    return;
  breaker_->EndProbe(batch.level, std::exchange(batch.probe, 0), result, now_ns);
}

config::Rows BreakerRows(BreakerSettings& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  constexpr auto kHigh = static_cast<size_t>(scheduler::Priority::kHigh);
  constexpr auto kNormal = static_cast<size_t>(scheduler::Priority::kNormal);
  constexpr auto kLow = static_cast<size_t>(scheduler::Priority::kLow);
  return {
      Bool("runtime.breaker.enabled", &o.circuit.enabled, kFromField, kMutable,
           "Circuit breaker: while too many requests of a priority fail, answer its requests with "
           "-TRYAGAIN at once."),
      Int("runtime.breaker.window-ms", &o.circuit.window_ms, kFromField, 100, 3600000, kMutable,
          "Milliseconds over which requests and failures are counted. Requests that a connection "
          "sends together count as one."),
      Int("runtime.breaker.min-failures", &o.circuit.min_failures, kFromField, 1, kIntMax, kMutable,
          "Minimum number of failures in the window before the breaker of a priority opens."),
      Int("runtime.breaker.failure-percent", &o.circuit.failure_percent, kFromField, 1, 100,
          kMutable,
          "Minimum percentage of failed requests in the window before the breaker opens."),
      Int("runtime.breaker.open-ms", &o.circuit.open_ms, kFromField, 1, 3600000, kMutable,
          "Milliseconds that an open breaker refuses requests before it lets some through as "
          "probes."),
      Int("runtime.breaker.probe-count", &o.circuit.probe_count, kFromField, 1, 100000, kMutable,
          "Number of probes. If all succeed, the breaker closes; if one fails, it opens again."),
      Int("runtime.breaker.timeout-high-ms", &o.timeout_ms[kHigh], kFromField, 1, kIntMax, kMutable,
          "Count a high-priority request as failed after this many milliseconds without a reply. "
          "It also counts as failed if it is queued for half of this time. "
          "The request still runs, and its client gets the reply."),
      Int("runtime.breaker.timeout-normal-ms", &o.timeout_ms[kNormal], kFromField, 1, kIntMax,
          kMutable, "Like timeout-high-ms, for normal priority."),
      Int("runtime.breaker.timeout-low-ms", &o.timeout_ms[kLow], kFromField, 1, kIntMax, kMutable,
          "Like timeout-high-ms, for low priority."),
      Int("runtime.breaker.queue-deadline-high-ms", &o.queue_deadline_ms[kHigh], kFromField, 0,
          kIntMax, kMutable | kTestOnly,
          "Count a high-priority request as failed if it was queued for this many milliseconds "
          "before it ran; 0: half of timeout-high-ms."),
      Int("runtime.breaker.queue-deadline-normal-ms", &o.queue_deadline_ms[kNormal], kFromField, 0,
          kIntMax, kMutable | kTestOnly, "Like queue-deadline-high-ms, for normal priority."),
      Int("runtime.breaker.queue-deadline-low-ms", &o.queue_deadline_ms[kLow], kFromField, 0,
          kIntMax, kMutable | kTestOnly, "Like queue-deadline-high-ms, for low priority."),
  };
}

}  // namespace kiwi::request
