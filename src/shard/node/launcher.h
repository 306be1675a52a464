// Puts off the start of the services until they are first needed, so that a node without shards does not run them.
#pragma once

#include <functional>
#include <thread>

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::shard {

// One thread starts and stops the launcher.
class Launcher {
 public:
  ~Launcher() { Stop(); }

  // Starts a thread that sleeps until Trigger is called, calls `launch`, and ends. While `launch` fails, it is
  // called again each second.
  Status Start(std::function<Status()> launch);
  // Returns once `launch` is not running, and never will again. It may be called repeatedly.
  void Stop() KIWI_EXCLUDES(mu_);

  // Any thread may call this, also before Start. It never waits.
  void Trigger() KIWI_EXCLUDES(mu_);

 private:
  void Run(const std::function<Status()>& launch) KIWI_EXCLUDES(mu_);

  Mutex mu_;
  CondVar changed_;
  bool triggered_ KIWI_GUARDED_BY(mu_) = false;
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace kiwi::shard
