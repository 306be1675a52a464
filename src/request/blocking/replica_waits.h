// WAIT and WAITAOF: batches that are put off until enough nodes have the connection's last write,
// or their time is up. They cost no thread while they wait, but for one that looks at the progress
// while there are any; bounded by the connections.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <thread>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "raft/node/node.h"

namespace kiwi::request {

class Batch;

// What a client waits for: nodes that have the log up to `index`.
struct AwaitedNodes {
  raft::LogIndex index = 0;
  uint64_t replicas = 0;  // other nodes
  bool synced = false;    // on their disks; else it is enough that they have written it
  bool own = false;       // with `synced`: this node as well
};

class ReplicaWaits {
 public:
  // resume(batch): puts it back on the way to RunPass; on any thread. All outlive it.
  ReplicaWaits(raft::Node* node, Clock* clock, std::function<void(Batch&)> resume);
  ~ReplicaWaits();  // Stop()

  // True: the nodes have it, or this one cannot find out, because only the leader knows what others
  // have written.
  bool IsOver(const AwaitedNodes& awaited) const { return Progress(*node_).IsOver(awaited); }
  // Resumes the batch when IsOver, at the deadline (monotonic; 0: none), or when its client leaves.
  void Add(Batch* batch, const AwaitedNodes& awaited, int64_t deadline_ns) KIWI_EXCLUDES(mu_);
  // Resumes all that wait, and from now on every one at once.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Waiting {
    Batch* batch;
    AwaitedNodes awaited;
    int64_t deadline_ns;
  };
  // Of one moment, for many clients: asking for each would copy it each time.
  class Progress {
   public:
    explicit Progress(raft::Node& node);
    bool IsOver(const AwaitedNodes& awaited) const;

   private:
    raft::Node& node_;
    const bool leads_;
    const raft::Node::Replicas written_;
    const raft::Node::Replicas synced_;
  };

  void Thread();
  std::vector<Waiting> TakeOver() KIWI_EXCLUDES(mu_);
  void AskSynced(int64_t now_ns) KIWI_EXCLUDES(mu_);
  void Resume(const std::vector<Waiting>& over);

  raft::Node* const node_;
  Clock* const clock_;
  const std::function<void(Batch&)> resume_;
  int64_t asked_ns_ = 0;  // the thread's: when it asked the other nodes last

  Mutex mu_;
  CondVar changed_;
  std::vector<Waiting> waiting_ KIWI_GUARDED_BY(mu_);
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_ KIWI_GUARDED_BY(mu_);  // from the first that waits on
};

}  // namespace kiwi::request
