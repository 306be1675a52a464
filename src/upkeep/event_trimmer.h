// Keeps the streams of durable events within a quarter of the memory, and shortens them once their
// consumers have caught up. Nodes differ in their memory, so the leader decides, and logs each
// trim.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/scheduler/unique_task.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::upkeep {

// Thread-safe. No public method blocks.
class EventTrimmer {
 public:
  // The collaborators must outlive every call.
  EventTrimmer(engine::Engine* engine, scheduler::PriorityChannel* channel);

  // Has a worker inspect the streams. Call it ten times a second, on every node.
  void Tick() KIWI_EXCLUDES(mu_);
  // Names the streams whose consumers are far behind, or returns an empty string.
  std::string DescribeBacklog() const KIWI_EXCLUDES(mu_);

 private:
  struct Trim {
    int db = 0;
    std::vector<std::string> args;
  };

  // Returns the memory that all streams together may take.
  uint64_t ShareBytes() const;
  // Updates backlog_, and returns the trims that are due.
  std::vector<Trim> Inspect() KIWI_EXCLUDES(mu_);
  void Run() KIWI_EXCLUDES(mu_);

  engine::Engine& engine_;
  scheduler::UniqueTask task_;
  mutable Mutex mu_;
  std::string backlog_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::upkeep
