#include "shard/node/launcher.h"

#include <chrono>
#include <utility>

#include "base/log.h"
#include "base/thread.h"

namespace kiwi::shard {

Status Launcher::Start(std::function<Status()> launch) {
  return StartThread("kiwi-launcher", &thread_,
                     [this, launch = std::move(launch)] { Run(launch); });
}

void Launcher::Stop() {
  {
    MutexLock lock(mu_);
    stopping_ = true;
    changed_.NotifyOne();
  }
  if (thread_.joinable()) thread_.join();
}

void Launcher::Trigger() {
  MutexLock lock(mu_);
  if (!std::exchange(triggered_, true)) changed_.NotifyOne();
}

void Launcher::Run(const std::function<Status()>& launch) {
  constexpr std::chrono::seconds kRetryPause(1);
  while (true) {
    {
      MutexLock lock(mu_);
      while (!triggered_ && !stopping_) changed_.Wait(mu_);
      if (stopping_) return;
    }
    const Status status = launch();
    if (status.ok()) return;
    KIWI_LOG(kWarn, "cannot start the services of a shard, trying again error=\"{}\"",
             status.message());
    MutexLock lock(mu_);
    if (!stopping_) changed_.WaitFor(mu_, kRetryPause);
  }
}

}  // namespace kiwi::shard
