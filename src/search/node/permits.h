// Keeps long queries from occupying the workers, which all slow commands share.
//
// A query works for about 5 ms like any command. To go on, it needs one of a few permits, and the
// pool gets a substitute for its worker. A query that is refused drops its work, waits without a
// thread, and starts again when it is the oldest and a permit is free.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <utility>

#include "base/mutex.h"
#include "base/scheduler/worker_pool.h"

namespace kiwi::search {

// For how long somebody wants the answer to a query. Times are monotonic.
struct Patience {
  bool EndedAt(int64_t now_ns) const { return now_ns >= deadline_ns || (abandoned && abandoned()); }

  int64_t since_ns = 0;
  int64_t deadline_ns = 0;
  std::function<bool()> abandoned = {};  // Any thread may call it. May be empty.
};

// The class is thread-safe.
class QueryPermits {
 public:
  // Covers one run of a query, on one thread.
  class Claim {
   public:
    Claim(QueryPermits* permits, int64_t since_ns) : permits_(*permits), since_ns_(since_ns) {}
    ~Claim();

    // Call this whenever a StopCheck asks. Returns false if the query must stop and Await.
    bool Extend();
    bool refused() const { return refused_; }

   private:
    QueryPermits& permits_;
    const int64_t since_ns_;
    int checks_ = 0;
    bool refused_ = false;
    std::optional<scheduler::WorkerPool::LongWait> substitute_;  // Set while a permit is held.
  };

  QueryPermits();

  // Calls `resume`, which must not block, when the query should run again.
  void Await(Patience patience, std::function<void()> resume) KIWI_EXCLUDES(mu_);
  // Resumes the queries whose patience has ended at `now_ns`. Also offers the free permits again,
  // because a resumed query may have ended without taking one.
  void Tick(int64_t now_ns) KIWI_EXCLUDES(mu_);

 private:
  void ResumeOldest() KIWI_EXCLUDES(mu_);

  Mutex mu_;
  size_t free_ KIWI_GUARDED_BY(mu_);
  // By Patience::since_ns, so a query that is refused again keeps its place.
  std::multimap<int64_t, std::pair<Patience, std::function<void()>>> waiting_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::search
