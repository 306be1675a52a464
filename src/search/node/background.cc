#include "search/node/background.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/memory_usage.h"
#include "base/process.h"
#include "base/thread.h"

namespace kiwi::search {

OnDemandThread::OnDemandThread(std::string name, std::function<Pause()> round)
    : name_(std::move(name)), round_(std::move(round)) {}

void OnDemandThread::Wake() {
  MutexLock lock(mu_);
  woken_ = true;
  if (running_ || stopping_) return changed_.NotifyOne();
  if (thread_.joinable()) thread_.join();  // It has left Run, or is about to.
  const Status started = StartThread(name_, &thread_, [this] { Run(); });
  running_ = started.ok();
  if (!std::exchange(start_failed_, !started.ok()) && !started.ok())
    KIWI_LOG(kWarn, "search indexes are not maintained error=\"{}\"", started.message());
}

void OnDemandThread::Stop() {
  std::thread thread;
  {
    MutexLock lock(mu_);
    stopping_ = true;
    changed_.NotifyOne();
    thread.swap(thread_);
  }
  if (thread.joinable()) thread.join();
}

void OnDemandThread::Run() {
  for (Pause pause = std::chrono::nanoseconds(0);; pause = round_()) {
    if (pause == kUntilWoken) ReleaseThreadCache();
    MutexLock lock(mu_);
    if (pause && pause->count() > 0 && !woken_ && !stopping_) changed_.WaitFor(mu_, *pause);
    if (stopping_ || (!pause && !woken_)) {
      running_ = false;
      return;
    }
    woken_ = false;
  }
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
