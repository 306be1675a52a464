// Estimates how long a request will run, from the recent calls of the same command or script. The
// estimate ends a batch of low priority after one slice, and fills the log's window
// (raft/node/log_window.h). It is a local hint, and never decides a result.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/scheduler/picker.h"
#include "commands/core/command.h"

namespace kiwi::request {

// Thread-safe. All times are in nanoseconds.
class CostModel {
 public:
  explicit CostModel(int command_count) : commands_(static_cast<size_t>(command_count)) {}

  // `command` is null if it is unknown, and `bytes` is the size of the request. A script that has
  // not run yet counts as a whole slice.
  int64_t Estimate(const commands::Command* command, commands::Args args, size_t bytes) const {
    constexpr int64_t kRequestNs = 300;  // Parsing, encoding and replying.
    const int64_t base_ns = kRequestNs + static_cast<int64_t>(bytes / 2);
    if (command == nullptr) return base_ns;
    if (command->Is(commands::kScript)) [[unlikely]]
      return base_ns + EstimateScript(args);
    return base_ns + commands_[static_cast<size_t>(command->id)].load(std::memory_order_relaxed);
  }

  // Notes a call that has taken `ns`. Of the short calls only a sample counts, so that threads
  // rarely write a shared cache line. `calls` is any counter of the caller's calls.
  void Learn(const commands::Command& command, commands::Args args, uint64_t ns, uint64_t calls) {
    constexpr uint64_t kSampleEvery = 32;
    if (calls % kSampleEvery == 0 || ns > scheduler::kSliceNs / 8 || command.Is(commands::kScript))
      Update(command, args, ns);
  }

 private:
  struct ScriptCost {
    std::atomic<uint64_t> hash{0};
    std::atomic<int64_t> ns{0};
  };

  int64_t EstimateScript(commands::Args args) const;
  void Update(const commands::Command& command, commands::Args args, uint64_t ns);

  std::vector<std::atomic<int64_t>> commands_;  // By command id.
  std::array<ScriptCost, 1024> scripts_;        // By hash. A script displaces another in its place.
};

}  // namespace kiwi::request
