#include "search/node/permits.h"

#include <algorithm>
#include <vector>

#include "base/thread.h"

namespace kiwi::search {
namespace {

// This counts work instead of time, so that a short query stays short on a busy machine.
constexpr int kChecksWithoutPermit = 50;
// Leaves half of the pool's substitutes to other commands.
constexpr unsigned kPermitsMax = scheduler::WorkerPool::LongWait::kSubstitutesMax / 2;

}  // namespace

QueryPermits::Claim::~Claim() {
  if (!substitute_) return;
  {
    MutexLock lock(permits_.mu_);
    ++permits_.free_;
  }
  permits_.ResumeOldest();
}

bool QueryPermits::Claim::Extend() {
  if (substitute_ || ++checks_ < kChecksWithoutPermit) return true;
  {
    MutexLock lock(permits_.mu_);
    refused_ = permits_.free_ == 0 ||
               (!permits_.waiting_.empty() && permits_.waiting_.begin()->first < since_ns_);
    if (refused_) return false;
    --permits_.free_;
  }
  substitute_.emplace();
  return true;
}

QueryPermits::QueryPermits() : free_(std::clamp(CoreCount(), 2U, kPermitsMax)) {}

void QueryPermits::Await(Patience patience, std::function<void()> resume) {
  {
    MutexLock lock(mu_);
    const int64_t since_ns = patience.since_ns;
    waiting_.emplace(since_ns, std::pair(std::move(patience), std::move(resume)));
    if (free_ == 0 || waiting_.size() > 1) return;
  }
  ResumeOldest();  // A permit has become free since the refusal.
}

void QueryPermits::ResumeOldest() {
  std::function<void()> resume;
  {
    MutexLock lock(mu_);
    if (waiting_.empty()) return;
    resume = std::move(waiting_.extract(waiting_.begin()).mapped().second);
  }
  resume();
}

void QueryPermits::Tick(int64_t now_ns) {
  std::vector<std::function<void()>> due;
  {
    MutexLock lock(mu_);
    for (auto it = waiting_.begin(); it != waiting_.end();) {
      if (due.size() < free_ || it->second.first.EndedAt(now_ns)) {
        due.push_back(std::move(it->second.second));
        it = waiting_.erase(it);
      } else {
        ++it;
      }
    }
  }
  for (const std::function<void()>& resume : due) resume();
}

}  // namespace kiwi::search
