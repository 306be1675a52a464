#include "request/blocking/replica_waits.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <utility>

#include "base/thread.h"
#include "request/batch.h"
#include "request/session/session_state.h"

namespace kiwi::request {
namespace {

// The polling interval. Followers usually answer within a few intervals.
constexpr auto kLookAgain = std::chrono::milliseconds(2);
// The interval of requests for the followers' synced index. With raft.fsync everysec, a sync takes
// up to a second.
constexpr int64_t kAskAgainNs = 20'000'000;

}  // namespace

ReplicaWaits::Progress::Progress(raft::Node& node)
    : node_(node),
      leads_(node.is_leader()),
      written_(node.replicas().Acknowledged()),
      synced_(node.replicas().Synced()) {}

bool ReplicaWaits::Progress::IsOver(const AwaitedNodes& awaited) const {
  if (!awaited.synced) return !leads_ || written_.With(awaited.index) >= awaited.replicas;
  if (awaited.own && !node_.replicas().log_on_disk()) return true;  // The handler replies an error.
  if (awaited.own && node_.replicas().OwnSyncedIndex(awaited.index) < awaited.index) return false;
  return synced_.With(awaited.index) >= awaited.replicas;
}

ReplicaWaits::ReplicaWaits(raft::Node* node, Clock* clock, std::function<void(Batch&)> resume)
    : node_(node), clock_(clock), resume_(std::move(resume)) {}

ReplicaWaits::~ReplicaWaits() { Stop(); }

void ReplicaWaits::Add(Batch* batch, const AwaitedNodes& awaited, int64_t deadline_ns) {
  if (awaited.synced && awaited.replicas > 0) node_->replicas().AskSynced(awaited.index);
  {
    MutexLock lock(mu_);
    const bool started = thread_.joinable() || stopping_ ||
                         StartThread("kiwi-wait", &thread_, [this] { Thread(); }).ok();
    if (!stopping_ && started) {  // Otherwise the command replies with the current count.
      waiting_.push_back({batch, awaited, deadline_ns});
      if (waiting_.size() == 1) changed_.NotifyAll();  // Otherwise the thread is polling.
      return;
    }
  }
  Resume({{batch, awaited, deadline_ns}});
}

void ReplicaWaits::Stop() {
  std::vector<Waiting> left;
  std::thread thread;
  {
    MutexLock lock(mu_);
    stopping_ = true;
    left.swap(waiting_);
    thread.swap(thread_);
    changed_.NotifyAll();
  }
  Resume(left);
  if (thread.joinable()) thread.join();
}

void ReplicaWaits::Resume(const std::vector<Waiting>& over) {
  for (const Waiting& waiting : over) {
    resume_(*waiting.batch);
  }
}

// Removes and returns the waits that have ended. It queries the node once for all of them, before
// it takes the lock that Add needs.
std::vector<ReplicaWaits::Waiting> ReplicaWaits::TakeOver() {
  const Progress progress(*node_);
  const int64_t now_ns = clock_->MonotonicNs();
  std::vector<Waiting> over;
  MutexLock lock(mu_);
  std::erase_if(waiting_, [&](const Waiting& waiting) {
    const bool is_over = (waiting.deadline_ns != 0 && now_ns >= waiting.deadline_ns) ||
                         waiting.batch->session().closing() ||
                         waiting.batch->session().unblocked() || progress.IsOver(waiting.awaited);
    if (is_over) over.push_back(waiting);
    return is_over;
  });
  return over;
}

// Asks the other nodes for their synced index, once for all waiting clients.
void ReplicaWaits::AskSynced(int64_t now_ns) {
  if (now_ns - asked_ns_ < kAskAgainNs) return;
  asked_ns_ = now_ns;
  std::optional<raft::LogIndex> wanted;
  {
    MutexLock lock(mu_);
    for (const auto& [batch, awaited, deadline_ns] : waiting_) {
      if (awaited.synced && awaited.replicas > 0)
        wanted = std::max(wanted.value_or(0), awaited.index);
    }
  }
  if (wanted) node_->replicas().AskSynced(*wanted);
}

void ReplicaWaits::Thread() {
  for (;;) {
    {
      MutexLock lock(mu_);
      while (!stopping_ && waiting_.empty()) changed_.Wait(mu_);
      if (!stopping_) changed_.WaitFor(mu_, kLookAgain);
      if (stopping_) return;
    }
    Resume(TakeOver());
    AskSynced(clock_->MonotonicNs());
  }
}

}  // namespace kiwi::request
