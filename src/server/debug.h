// State for the DEBUG command, which is used to test the server and client libraries.
#pragma once

#include <atomic>
#include <cstdint>

#include "cluster/membership/local_node.h"

namespace kiwi::server {

// Implements the waits that DEBUG subcommands cause. Thread-safe. Every wait ends when the server
// shuts down.
class DebugPauses {
 public:
  explicit DebugPauses(const membership::LocalNode& local) : local_(local) {}

  void SleepUs(int64_t us) const;

  // Waits for `us` microseconds, or until ReleaseStripes is called. The caller holds stripe locks
  // throughout the wait.
  void HoldStripes(int64_t us);
  void ReleaseStripes() { stripe_releases_.fetch_add(1); }
  int stripe_holders() const { return stripe_holders_.load(); }

  // Blocks while DEBUG PAUSE-READS is in effect. Called before each step of a long read.
  void BeforeDeferredReply();
  void PauseReads(bool on) { reads_paused_.store(on); }
  int paused_reads() const { return paused_reads_.load(); }

 private:
  const membership::LocalNode local_;
  std::atomic<bool> reads_paused_{false};
  std::atomic<int> paused_reads_{0};
  std::atomic<int> stripe_holders_{0};
  std::atomic<uint64_t> stripe_releases_{0};
};

}  // namespace kiwi::server
