#include "engine/thread_state.h"

#include <utility>

#include "base/check.h"
#include "base/clock.h"

namespace kiwi::engine {

using scheduler::Priority;

namespace {

thread_local net::Loop* t_loop = nullptr;
thread_local uint64_t t_loop_since_ticks = 0;
thread_local bool t_holds_stripes = false;
thread_local int64_t t_held_since_ns = 0;

}  // namespace

void SetCurrentLoop(net::Loop* loop, uint64_t since_ticks) {
  t_loop = loop;
  t_loop_since_ticks = since_ticks;
}

net::Loop* CurrentLoop() { return t_loop; }

bool LoopIsLate() {
  constexpr uint64_t kLateNs = 150'000;
  return Ticks::ToNs(t_loop_since_ticks, Ticks::Now()) > kLateNs;
}

bool HoldsStripes() { return t_holds_stripes; }

int64_t StripesHeldSinceNs() {
  KIWI_DCHECK(t_holds_stripes, "only the end of a HoldingStripes resets the time");
  if (t_held_since_ns == 0) t_held_since_ns = SystemClock().MonotonicNs();
  return t_held_since_ns;
}

MayBlock ThreadMayBlock() {
  return t_loop == nullptr && !t_holds_stripes ? MayBlock::kYes : MayBlock::kNo;
}

HoldingStripes::HoldingStripes() : held_before_(std::exchange(t_holds_stripes, true)) {}

HoldingStripes::~HoldingStripes() {
  t_holds_stripes = held_before_;
  if (!held_before_) t_held_since_ns = 0;
}

// --- yielding to urgent work ---

namespace {

thread_local Priority t_level = Priority::kCritical;

}  // namespace

RunningAt::RunningAt(Priority level) : before_(t_level) { t_level = level; }
RunningAt::~RunningAt() { t_level = before_; }

void RunMoreUrgent(scheduler::PriorityChannel& channel) {
  const UntimedWait waiting;
  if (t_level != Priority::kCritical)
    channel.Yield(static_cast<Priority>(static_cast<int>(t_level) - 1));
}

}  // namespace kiwi::engine
