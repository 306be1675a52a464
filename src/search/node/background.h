// Helpers of the indexer and the merger: a thread that exists only while it is needed, and a check
// of the machine's memory.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <thread>

#include "base/mutex.h"

namespace kiwi::search {

// The class is thread-safe.
class OnDemandThread {
 public:
  // How long the thread sleeps before the next round, unless it is woken. Unset ends the thread.
  using Pause = std::optional<std::chrono::nanoseconds>;
  static constexpr std::chrono::hours kUntilWoken{24};

  OnDemandThread(std::string name, std::function<Pause()> round);
  ~OnDemandThread() { Stop(); }

  // Causes another round, and starts the thread if necessary. If that fails, call it again later.
  void Wake() KIWI_EXCLUDES(mu_);
  bool running() const { return running_; }
  // Waits for the current round, which should poll stopping(). No round follows.
  void Stop() KIWI_EXCLUDES(mu_);
  bool stopping() const { return stopping_; }

 private:
  void Run() KIWI_EXCLUDES(mu_);

  const std::string name_;
  const std::function<Pause()> round_;
  Mutex mu_;
  CondVar changed_;
  std::thread thread_ KIWI_GUARDED_BY(mu_);
  bool woken_ KIWI_GUARDED_BY(mu_) = false;
  bool start_failed_ KIWI_GUARDED_BY(mu_) = false;
  // These change under mu_.
  std::atomic<bool> running_{false};
  std::atomic<bool> stopping_{false};
};

// Returns true if the machine and the control group have `bytes` to spare, beyond a reserve. Reads
// files of the kernel.
bool MachineHasRoom(uint64_t bytes);

}  // namespace kiwi::search
