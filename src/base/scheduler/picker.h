// Chooses the priority that a resource serves next. Net loops, workers and the queue of proposals
// each have a picker, so that one rule holds everywhere.
//
// The highest waiting priority is served, but every other one has a floor: a share of the time. A
// priority earns credit while others are served, and is promoted once that covers its last turn.
// Under strict scheduling it is first passed over for kGraceNs, so that a short burst of urgent
// work is not interrupted. Once promoted, it keeps its floor between requests too, until the burst
// ends or it has been idle for kKeptNs. Critical always comes first, and its time counts for
// nobody.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "base/scheduler/priority.h"

namespace kiwi::scheduler {

// The work of lower priority for which a request waits at one stage, unless one command is longer.
inline constexpr int64_t kSliceNs = 500'000;
// After a client's High request, Normal work is sliced like Low work for this long.
inline constexpr int64_t kHighMemoryNs = 60'000'000'000;

// A set of priorities, with one bit for each.
using PrioritySet = unsigned;
constexpr PrioritySet SetOf(Priority priority) { return 1U << static_cast<unsigned>(priority); }
// Returns `lowest` and all priorities above it.
constexpr PrioritySet DownTo(Priority lowest) { return 2 * SetOf(lowest) - 1; }
// These priorities are always sliced, and share the log's window and a limit of workers.
inline constexpr PrioritySet kBelowNormal = SetOf(Priority::kHeavy) | SetOf(Priority::kLow);

struct SchedulingPolicy {
  bool weighted =
      false;  // The floors are the weights, relative to those of the waiting priorities.
  std::array<int, kPriorityCount> weights = {0, 3, 2, 0, 1};  // The picker derives Heavy's.
  int floor_percent = 5;  // Under strict scheduling. With 0, a priority can starve.

  bool operator==(const SchedulingPolicy&) const = default;
};

// Not thread-safe.
class Picker {
 public:
  static constexpr int64_t kGraceNs = 50'000'000;
  static constexpr int64_t kKeptNs = 1'000'000'000;
  struct Turn {
    Priority priority = Priority::kCritical;
    bool promoted = false;  // It passes a higher priority, and should end after one slice.
  };

  Picker() { SetPolicy({}); }
  void SetPolicy(const SchedulingPolicy& policy);

  // `waiting` must not be empty.
  Turn Pick(PrioritySet waiting);
  // Gives `priority` a turn even if it has no credit. It pays for that turn later.
  Turn Promote(Priority priority);
  // Reports that `turn` has taken `ns`, while the priorities in `waiting` were waiting. Every turn
  // needs one call, but other turns may be picked in between.
  void Charge(Turn turn, int64_t ns, PrioritySet waiting);

 private:
  SchedulingPolicy policy_;
  int64_t initial_credit_ns_ = 0;
  // A promotion takes one slice in advance, so that parallel workers do not all promote at once.
  std::array<int64_t, kPriorityCount> credit_ns_ = {};
  std::array<int64_t, kPriorityCount> kept_ns_ = {};  // The rest of kKeptNs.
};

}  // namespace kiwi::scheduler
