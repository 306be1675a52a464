#include "commands/scripting/lua/watch.h"

#include <utility>

#include "base/clock.h"
#include "base/mutex.h"

namespace kiwi::lua {
namespace {

std::atomic<int64_t> g_threshold_ns{5000 * kNsPerMs};
// A replicated call is slow after this time, even if the threshold is off. That must be earlier
// than the health check reports a stall.
constexpr int64_t kSlowReplicatedNs = 5000 * kNsPerMs;
std::atomic<int> g_slow_replicated{0};

struct List {
  Mutex mu;
  std::vector<WatchedCall*> calls KIWI_GUARDED_BY(mu);
};
List& Calls() {
  static List& calls = *new List;
  return calls;
}

}  // namespace

std::atomic<int> ScriptWatch::busy_{0};

Stop WatchedCall::Poll() {
  if (killed_.load(std::memory_order_relaxed)) return Stop::kKilled;
  if (listed_) return Stop::kNone;
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (begun_ns_ == 0) begun_ns_ = now_ns;
  const int64_t threshold_ns = g_threshold_ns.load(std::memory_order_relaxed);
  const bool busy = threshold_ns != 0 && now_ns - begun_ns_ >= threshold_ns;
  if (!killable_ && (busy || now_ns - begun_ns_ >= kSlowReplicatedNs) &&
      !std::exchange(slow_, true))
    ++g_slow_replicated;
  if (!busy) return Stop::kNone;
  {
    MutexLock lock(Calls().mu);
    Calls().calls.push_back(this);
    listed_ = true;
    ScriptWatch::busy_.fetch_add(1);
  }
  // The substitute starts after busy_ is set, so that it refuses the queued scripts.
  substitute_.emplace();
  return Stop::kNone;
}

WatchedCall::~WatchedCall() {
  if (listed_) {
    MutexLock lock(Calls().mu);
    std::erase(Calls().calls, this);
    ScriptWatch::busy_.fetch_sub(1);
  }
  if (slow_) --g_slow_replicated;
}

void ScriptWatch::SetThresholdMs(int64_t ms) { g_threshold_ns.store(ms * kNsPerMs); }

bool ScriptWatch::busy_everywhere() { return g_slow_replicated != 0; }

std::string ScriptWatch::BusyError() {
  MutexLock lock(Calls().mu);
  const bool function = !Calls().calls.empty() && Calls().calls.front()->function_;
  return "BUSY Redis is busy running a script. You can only call " +
         std::string(function ? "FUNCTION" : "SCRIPT") + " KILL or SHUTDOWN NOSAVE.";
}

std::optional<ScriptWatch::Running> ScriptWatch::Longest() {
  MutexLock lock(Calls().mu);
  if (Calls().calls.empty()) return std::nullopt;
  const WatchedCall& call = *Calls().calls.front();
  return Running{.name = std::string(call.name_),
                 .command = {call.command_.begin(), call.command_.end()},
                 .duration_ms = (SystemClock().MonotonicNs() - call.begun_ns_) / kNsPerMs};
}

std::string ScriptWatch::Kill(bool functions) {
  MutexLock lock(Calls().mu);
  if (Calls().calls.empty()) return "NOTBUSY No scripts in execution right now.";
  bool any = false;
  bool killable = false;
  for (WatchedCall* const call : Calls().calls) {
    if (call->function_ != functions) continue;
    any = true;
    if (!call->killable_) continue;
    killable = true;
    call->killed_.store(true);
  }
  if (!any) {
    return std::string("BUSY Redis is busy running a script. You can only call ") +
           (functions ? "SCRIPT" : "FUNCTION") + " KILL or SHUTDOWN NOSAVE.";
  }
  return killable ? ""
                  : "UNKILLABLE Sorry the script already executed write commands against the "
                    "dataset. It ends by itself when it reaches the limit for one call.";
}

config::Rows WatchRows(int64_t& threshold_ms) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("compat.busy-reply-threshold", &threshold_ms, "5000", 0, kUnbounded, kRedis | kMutable,
          "While a script runs for longer than this many milliseconds, clients are answered BUSY "
          "and may call SCRIPT KILL. 0: never.",
          "lua-time-limit"),
  };
}

}  // namespace kiwi::lua
