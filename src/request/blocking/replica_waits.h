// Holds the batches of WAIT and WAITAOF until enough nodes have the connection's last write, or the
// timeout expires. One thread polls the replication progress while any batch waits. Each connection
// has at most one wait. The class is thread-safe.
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

// The nodes that must have the log up to `index` before a wait ends.
struct AwaitedNodes {
  raft::LogIndex index = 0;
  uint64_t replicas = 0;  // The number of other nodes.
  bool synced = false;    // They must have synced it to disk, not just written it.
  bool own = false;       // With `synced`, this node must have synced it too.
};

class ReplicaWaits {
 public:
  // `resume` returns a batch to the batch runner, and may be called on any thread. `node` and
  // `clock` must outlive this object.
  ReplicaWaits(raft::Node* node, Clock* clock, std::function<void(Batch&)> resume);
  ~ReplicaWaits();  // Calls Stop().

  // Returns true if enough nodes have the index. Also returns true if this node cannot find out,
  // because only the leader knows how much the others have written.
  bool IsOver(const AwaitedNodes& awaited) const { return Progress(*node_).IsOver(awaited); }
  // Takes ownership of `batch`, and resumes it when IsOver holds, the deadline passes or its client
  // leaves. `deadline_ns` is monotonic time, or 0 for no timeout.
  void Add(Batch* batch, const AwaitedNodes& awaited, int64_t deadline_ns) KIWI_EXCLUDES(mu_);
  // Resumes all waiting batches. Batches added later are resumed immediately.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Waiting {
    Batch* batch;
    AwaitedNodes awaited;
    int64_t deadline_ns;
  };
  // A copy of the replication progress, shared by all checks of one poll.
  class Progress {
   public:
    explicit Progress(raft::Node& node);
    bool IsOver(const AwaitedNodes& awaited) const;

   private:
    raft::Node& node_;
    const bool leads_;
    const raft::Replicas written_;
    const raft::Replicas synced_;
  };

  void Thread();
  std::vector<Waiting> TakeOver() KIWI_EXCLUDES(mu_);
  void AskSynced(int64_t now_ns) KIWI_EXCLUDES(mu_);
  void Resume(const std::vector<Waiting>& over);

  raft::Node* const node_;
  Clock* const clock_;
  const std::function<void(Batch&)> resume_;
  int64_t asked_ns_ = 0;  // When the polling thread last asked the other nodes.

  Mutex mu_;
  CondVar changed_;
  std::vector<Waiting> waiting_ KIWI_GUARDED_BY(mu_);
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_ KIWI_GUARDED_BY(mu_);  // Started by the first wait.
};

}  // namespace kiwi::request
