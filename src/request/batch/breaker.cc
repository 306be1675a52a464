#include "request/batch/breaker.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "base/clock.h"
#include "base/log.h"

namespace kiwi::request {

using scheduler::FailureKind;
using scheduler::Priority;

using scheduler::BreakerState;
using scheduler::CircuitBreaker;

Breaker::Breaker(const BreakerSettings& settings, Log log) : log_(std::move(log)) {
  SetSettings(settings, 0);
}

void Breaker::SetSettings(const BreakerSettings& settings, int64_t now_ns) {
  for (size_t l = 0; l < scheduler::kPriorityCount; ++l)
    timeout_ns_[l].store(
        settings.timeout_ms[static_cast<Priority>(l) == Priority::kHeavy ? l - 1 : l] * kNsPerMs,
        std::memory_order_relaxed);
  for (const Circuit circuit : kCircuits)
    Update(circuit, [&](CircuitBreaker& c) { c.SetOptions(settings.circuit, now_ns / kNsPerMs); });
}

bool Breaker::Ask(Circuit circuit, Priority level, WatchedBatch& batch) {
  if (batch.probe_[circuit] != 0) return true;
  CircuitBreaker::Admission admission;
  const int64_t now_ms = SystemClock().MonotonicNs() / kNsPerMs;
  FollowLog(now_ms);  // The node may have been ready again since the last Tick.
  Update(circuit,
         [&](CircuitBreaker& c) { admission = c.Admit(level, /*may_probe=*/true, now_ms); });
  batch.probe_[circuit] = admission.probe;
  return admission.verdict != CircuitBreaker::Verdict::kRefused;
}

void Breaker::Forgive(Priority level, int64_t now_ns) {
  for (const Circuit circuit : kCircuits)
    Update(circuit, [&](CircuitBreaker& c) { c.Forgive(level, now_ns / kNsPerMs); });
}

void Breaker::FollowLog(int64_t now_ms) {
  Update(Circuit::kLog, [&](CircuitBreaker& c) {
    const bool stalled = log_.stalled();
    const bool down = stalled || log_.failed();
    if (log_down_.exchange(down) && !down) c.Close(now_ms);
    if (stalled) c.HoldOpen(now_ms);
  });
}

void Breaker::Tick(int64_t now_ns) {
  (void)WasLeaderlessSince(now_ns, now_ns);
  FollowLog(now_ns / kNsPerMs);
  for (const Circuit circuit : kCircuits)
    Update(circuit, [&](CircuitBreaker& c) { c.Tick(now_ns / kNsPerMs); });
  if (const scheduler::PrioritySet opened = to_shed_.exchange(0); opened != 0)
    log_.shed(static_cast<Priority>(std::countr_zero(opened)));
}

bool Breaker::WasLeaderlessSince(int64_t since_ns, int64_t now_ns) {
  if (!log_.has_leader(now_ns)) leaderless_ns_.store(now_ns, std::memory_order_relaxed);
  return leaderless_ns_.load(std::memory_order_relaxed) > since_ns;
}

void Breaker::Update(Circuit circuit, const std::function<void(CircuitBreaker&)>& change) {
  MutexLock lock(mu_);
  CircuitBreaker& changed = circuits_[circuit];
  const uint64_t before = changed.transition_count();
  change(changed);
  if (changed.transition_count() == before) return;
  const auto& all = changed.transitions();
  for (size_t i = all.size() - std::min<size_t>(changed.transition_count() - before, all.size());
       i < all.size(); ++i) {
    const scheduler::BreakerTransition& t = all[i];
    KIWI_LOG(
        kWarn,
        "circuit breaker priority={} circuit={} from={} to={} cause={} failures={} requests={}",
        PriorityName(t.level), CircuitName(circuit), BreakerStateName(t.from),
        BreakerStateName(t.to), BreakerCauseName(t.cause), t.failures, t.requests);
    transitions_.push_back({t, circuit});
    if (transitions_.size() > CircuitBreaker::kHistory) transitions_.pop_front();
    if (t.to == BreakerState::kOpen && circuit == Circuit::kLog) to_shed_ |= SetOf(t.level);
  }
  scheduler::PrioritySet not_closed = 0;
  for (const CircuitBreaker& each : circuits_.values) {
    for (const Priority level : scheduler::kClientPriorities)
      not_closed |= each.state(level) == BreakerState::kClosed ? 0 : SetOf(level);
  }
  not_closed_.store(not_closed, std::memory_order_relaxed);
}

std::string Breaker::Refuse(Circuit circuit, Priority level) {
  refused_[static_cast<size_t>(level)].fetch_add(1, std::memory_order_relaxed);
  return "TRYAGAIN the circuit breaker of priority " + std::string(PriorityName(level)) +
         " is open, because too many requests waited too long for " +
         (circuit == Circuit::kLog ? "the log" : "a worker") + ". Nothing was done; retry later.";
}

BreakerStatus Breaker::Status(int64_t now_ns) const {
  BreakerStatus status;
  status.now_ms = now_ns / kNsPerMs;
  MutexLock lock(mu_);
  status.enabled = circuits_[Circuit::kLog].options().enabled;
  for (size_t l = 0; l < scheduler::kPriorityCount; ++l) {
    const auto priority = static_cast<Priority>(l);
    BreakerStatus::Level& level = status.levels[l];
    level.refused = refused_[l].load(std::memory_order_relaxed);
    for (const Circuit circuit : kCircuits) {
      const CircuitBreaker& each = circuits_[circuit];
      level.states[circuit] = each.state(priority);
      if (level.state == BreakerState::kClosed || each.state(priority) == BreakerState::kOpen)
        level.state = each.state(priority);
      level.opened += each.opened(priority);
      level.totals.Add(each.totals(priority));
      level.window.Add(each.InWindow(priority));
    }
  }
  status.transitions = transitions_;
  return status;
}

// --- the waits of one loop ---

namespace {

// A wait is to blame for a client's leaving if it has taken at least this fraction of its time.
constexpr int64_t kBlameDivisor = 4;
// A healthy log can be slower than a client's timeout. From this duration on, it is not healthy.
constexpr int64_t kSlowLogNs = 250'000'000;
// A probe that has stopped waiting keeps its place for at least this long after its start.
constexpr int64_t kProbeRunNs = 1'000'000'000;

}  // namespace

BreakerWatch::BreakerWatch(Breaker* breaker) : breaker_(breaker) {
  for (WatchedBatch& level : levels_) level.older_ = level.newer_ = &level;
}

void BreakerWatch::Begin(WatchedBatch& batch, Priority level, int64_t now_ns) {
  WatchedBatch& end = levels_[static_cast<size_t>(level)];
  batch.level_ = level;
  batch.begun_ns_ = now_ns;
  batch.started_.store(false, std::memory_order_relaxed);
  batch.older_ = end.older_;
  batch.newer_ = &end;
  end.older_->newer_ = &batch;
  end.older_ = &batch;
}

void BreakerWatch::Unlink(WatchedBatch& batch) {
  batch.older_->newer_ = batch.newer_;
  batch.newer_->older_ = batch.older_;
  batch.older_ = batch.newer_ = nullptr;
}

void BreakerWatch::End(WatchedBatch& batch, int64_t now_ns) {
  if (std::exchange(batch.storage_failed_, false) && batch.older_ != nullptr)
    Fail(batch, Circuit::kLog, FailureKind::kStorage, /*since_ns=*/INT64_MAX, now_ns);
  for (const Circuit circuit : kCircuits) {
    const int64_t waited_ns = batch.waited_ns(circuit);
    batch.waited_ns_[circuit].store(0, std::memory_order_relaxed);
    if (circuit == Circuit::kLog && waited_ns != 0)
      log_wait_ns_[static_cast<size_t>(batch.level_)] = waited_ns;
    if (batch.older_ == nullptr || waited_ns == 0) {
      EndProbe(batch, circuit, ProbeResult::kProvedNothing, now_ns);
    } else if (waited_ns > breaker_->timeout_ns(batch.level_)) {
      Fail(batch, circuit, FailureKind::kTimeout, batch.ended_since_ns_[circuit], now_ns);
    } else {
      ++counts_[circuit][static_cast<size_t>(batch.level_)].succeeded;
      EndProbe(batch, circuit, ProbeResult::kSucceeded, now_ns);
    }
  }
  if (batch.older_ != nullptr) Unlink(batch);
}

// A wait that has ended counts too. In an overloaded queue, the requests that still run are those
// whose clients are about to leave.
void BreakerWatch::OnClientLeft(WatchedBatch& batch, int64_t patience_ns, int64_t now_ns) {
  if (batch.older_ == nullptr) return;
  Circuit blamed = Circuit::kWorkers;
  int64_t longest_ns = batch.started_.load(std::memory_order_relaxed) ? 0 : patience_ns;
  for (const Circuit circuit : kCircuits) {
    const int64_t since_ns = batch.since_ns_[circuit].load(std::memory_order_acquire);
    const int64_t ns = since_ns != 0 ? now_ns - since_ns : batch.waited_ns(circuit);
    if (ns <= longest_ns) continue;
    blamed = circuit;
    longest_ns = ns;
  }
  // A long run is no failure. But workers share the cores, so fewer probes would run faster.
  if (kBlameDivisor * longest_ns < patience_ns)
    return EndProbe(batch, blamed, ProbeResult::kLate, now_ns);
  if (breaker_->WasLeaderlessSince(now_ns - patience_ns, now_ns))
    return Release(batch, blamed, ProbeResult::kProvedNothing, now_ns);
  if (blamed == Circuit::kLog &&
      std::max(longest_ns, log_wait_ns_[static_cast<size_t>(batch.level_)]) < kSlowLogNs)
    return Release(batch, blamed, ProbeResult::kLate, now_ns);
  Fail(batch, blamed, FailureKind::kAbandoned, now_ns - longest_ns, now_ns);
}

void BreakerWatch::OnInputWait(WatchedBatch& batch, Priority level, int64_t waited_ns, bool left,
                               int64_t now_ns) {
  if (!left && waited_ns <= breaker_->timeout_ns(level)) return;
  if (batch.older_ == nullptr) Begin(batch, level, now_ns);
  Fail(batch, Bottleneck(level), left ? FailureKind::kAbandoned : FailureKind::kTimeout,
       now_ns - waited_ns, now_ns);
}

// Returns the circuit at which the oldest waiting batch of the priority waits.
Circuit BreakerWatch::Bottleneck(Priority level) const {
  const WatchedBatch& end = levels_[static_cast<size_t>(level)];
  for (const WatchedBatch* batch = end.newer_; batch != &end; batch = batch->newer_) {
    for (const Circuit circuit : kCircuits) {
      if (batch->waits(circuit)) return circuit;
    }
  }
  return Circuit::kLog;
}

void BreakerWatch::Sweep(int64_t now_ns) {
  // Start with the lowest priority level: if two levels time out after a stall, the breaker must
  // open for the lower one first.
  for (size_t l = scheduler::kPriorityCount; l-- > 0;) {
    const auto level = static_cast<Priority>(l);
    const int64_t timeout_ns = breaker_->timeout_ns(level);
    for (WatchedBatch* next = levels_[l].newer_; next != &levels_[l];) {
      WatchedBatch& batch = *std::exchange(next, next->newer_);
      const bool old = now_ns - batch.begun_ns_ > timeout_ns;
      if (!old && !breaker_->Refuses(level)) break;
      FailIfTimedOut(batch, timeout_ns, now_ns);
      for (const Circuit circuit : kCircuits) SettleProbe(batch, circuit, old, now_ns);
      if (batch.waits(Circuit::kLog) || batch.waits(Circuit::kWorkers)) continue;
      if (old && batch.older_ != nullptr) Unlink(batch);
    }
    for (const Circuit circuit : kCircuits) {
      const scheduler::BreakerCounts counts = std::exchange(counts_[circuit][l], {});
      if (counts.requests() == 0) continue;
      breaker_->Update(circuit,
                       [&](CircuitBreaker& c) { c.Record(level, counts, now_ns / kNsPerMs); });
    }
  }
  // Even without new failures, a level's breaker may open as old successes leave its time window.
  breaker_->Tick(now_ns);
}

void BreakerWatch::FailIfTimedOut(WatchedBatch& batch, int64_t timeout_ns, int64_t now_ns) {
  for (const Circuit circuit : kCircuits) {
    const int64_t since_ns = batch.since_ns_[circuit].load(std::memory_order_relaxed);
    if (batch.older_ != nullptr && since_ns != 0 && now_ns - since_ns > timeout_ns)
      Fail(batch, circuit, FailureKind::kTimeout, since_ns, now_ns);
  }
}

// A batch may run or block for hours, and must not keep the place of a probe. Its probe has
// succeeded once the wait can no longer be blamed.
void BreakerWatch::SettleProbe(WatchedBatch& batch, Circuit circuit, bool old, int64_t now_ns) {
  if (batch.waits(circuit)) return;
  const int64_t waited_ns = batch.waited_ns(circuit);
  const int64_t kept_ns = waited_ns == 0 ? 0 : std::max(kProbeRunNs, kBlameDivisor * waited_ns);
  const bool undecided =
      !batch.started_.load(std::memory_order_relaxed) || now_ns - batch.begun_ns_ <= kept_ns;
  if (undecided && !old) return;
  EndProbe(batch, circuit, waited_ns != 0 ? ProbeResult::kSucceeded : ProbeResult::kProvedNothing,
           now_ns);
}

void BreakerWatch::Fail(WatchedBatch& batch, Circuit circuit, FailureKind kind, int64_t since_ns,
                        int64_t now_ns) {
  if (circuit == Circuit::kLog && breaker_->WasLeaderlessSince(since_ns, now_ns))
    return Release(batch, circuit, ProbeResult::kProvedNothing, now_ns);
  const bool stepped_back = batch.level_ == Priority::kNormal && batch.user_steps_back != nullptr &&
                            batch.user_steps_back->load(std::memory_order_relaxed);
  counts_[circuit][static_cast<size_t>(stepped_back ? Priority::kHeavy : batch.level_)].Fail(kind);
  Release(batch, circuit, stepped_back ? ProbeResult::kProvedNothing : ProbeResult::kFailed,
          now_ns);
}

void BreakerWatch::Release(WatchedBatch& batch, Circuit circuit, ProbeResult result,
                           int64_t now_ns) {
  Unlink(batch);
  for (const Circuit each : kCircuits)
    EndProbe(batch, each, each == circuit ? result : ProbeResult::kProvedNothing, now_ns);
}

void BreakerWatch::EndProbe(WatchedBatch& batch, Circuit circuit, ProbeResult result,
                            int64_t now_ns) {
  if (batch.probe_[circuit].load(std::memory_order_relaxed) == 0) [[likely]]
    return;
  const uint64_t probe = batch.probe_[circuit].exchange(0);
  breaker_->Update(circuit, [&](CircuitBreaker& c) {
    c.EndProbe(batch.level_, probe, result, now_ns / kNsPerMs);
  });
}

config::Rows BreakerRows(BreakerSettings& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  constexpr auto kHigh = static_cast<size_t>(scheduler::Priority::kHigh);
  constexpr auto kNormal = static_cast<size_t>(scheduler::Priority::kNormal);
  constexpr auto kLow = static_cast<size_t>(scheduler::Priority::kLow);
  return {
      Bool("runtime.breaker.enabled", &o.circuit.enabled, kFromField, kMutable,
           "Circuit breaker: while too many requests of a priority wait in vain for the log or for "
           "a worker, answer those that would wait there with -TRYAGAIN at once. The requests of "
           "users who run job queues, and PUBLISH, are held instead."),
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
          "Number of requests that a half-open breaker lets wait at first. The number then grows "
          "with each success, and shrinks with each failure."),
      Int("runtime.breaker.timeout-high-ms", &o.timeout_ms[kHigh], kFromField, 1, kIntMax, kMutable,
          "Count a high-priority request as failed after it has waited this many milliseconds for "
          "the log or for a worker. It still runs, and its client gets the reply. A request also "
          "counts as failed if its client gives up and closes the connection."),
      Int("runtime.breaker.timeout-normal-ms", &o.timeout_ms[kNormal], kFromField, 1, kIntMax,
          kMutable, "Like timeout-high-ms, for normal priority."),
      Int("runtime.breaker.timeout-low-ms", &o.timeout_ms[kLow], kFromField, 1, kIntMax, kMutable,
          "Like timeout-high-ms, for low priority."),
  };
}

}  // namespace kiwi::request
