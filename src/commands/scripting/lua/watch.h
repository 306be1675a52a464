// Tracks scripts that run longer than busy-reply-threshold. While such a script runs, clients get
// BUSY, and SCRIPT KILL or FUNCTION KILL can end it unless it is replicated. Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/scheduler/worker_pool.h"
#include "commands/scripting/lua/heap.h"
#include "commands/scripting/lua/host.h"
#include "config/option.h"

namespace kiwi::lua {

// Tracks one running script. Host::Poll forwards to this class's Poll, which reports the script as
// busy once it has run longer than busy-reply-threshold. The script's thread polls and destroys it.
class WatchedCall {
 public:
  // `killable` must be false for a replicated call, which every node has to finish.
  WatchedCall(std::string_view name, Args command, bool function, bool killable)
      : name_(name), command_(command), function_(function), killable_(killable) {}
  ~WatchedCall();
  WatchedCall(const WatchedCall&) = delete;
  WatchedCall& operator=(const WatchedCall&) = delete;

  Stop Poll();

 private:
  friend class ScriptWatch;
  const std::string_view name_;
  const Args command_;
  const bool function_;
  const bool killable_;
  int64_t begun_ns_ = 0;  // time of the first poll
  bool listed_ = false;
  // Held while the script is busy, so that a substitute worker answers queued requests with BUSY.
  std::optional<scheduler::WorkerPool::LongWait> substitute_;
  bool slow_ = false;  // Counts for ScriptWatch::busy_everywhere.
  std::atomic<bool> killed_{false};
};

class ScriptWatch {
 public:
  static void SetThresholdMs(int64_t ms);
  // Returns true while commands are refused with BUSY.
  static bool busy() { return busy_.load(std::memory_order_relaxed) != 0; }
  // Returns true if a replicated call, which all nodes run, is busy or has run for seconds.
  static bool busy_everywhere();
  static std::string BusyError();

  struct Running {
    std::string name;
    std::vector<std::string> command;
    int64_t duration_ms = 0;
  };
  static std::optional<Running> Longest();

  // Kills the running scripts or functions. Returns the error, or an empty string.
  static std::string Kill(bool functions);

 private:
  friend class WatchedCall;
  static std::atomic<int> busy_;
};

config::Rows WatchRows(int64_t& threshold_ms);

}  // namespace kiwi::lua
