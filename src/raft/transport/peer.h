#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "base/mutex.h"
#include "raft/transport/link.h"
#include "raft/transport/send_queue.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// State of the attempts to open one of a peer's two streams. Used only by the loop.
struct Dial {
  Link* link = nullptr;  // set once the connection exists
  bool connecting = false;
  bool elsewhere = false;  // using PeerAddress::other_host
  int64_t next_ms = 0;     // earliest time of the next attempt
  int64_t backoff_ms = 0;
  int failures = 0;  // consecutive
  bool stood_before = false;
  int64_t stands_since_ms = 0;
  std::string last_error;  // last logged error, to log it only once
};

enum class QueueUse : uint8_t { kMessages = 0, kRequests = 1, kReplies = 2 };

class Peer {
 public:
  Peer(PeerAddress a, std::shared_ptr<PeerCounters> c)
      : address(std::move(a)), counters(std::move(c)), incarnation(address.incarnation) {}

  const PeerAddress address;                     // its incarnation may be outdated
  const std::shared_ptr<PeerCounters> counters;  // kept when the address changes

  // --- any thread ---
  bool At(PeerAddress a) const {
    a.incarnation = address.incarnation;
    return a == address;
  }
  // True if `log` is the incarnation that the cluster expects.
  bool Accepts(uint64_t log) const {
    const uint64_t known = incarnation.load(std::memory_order_acquire);
    return known == 0 || known == log;
  }

  std::shared_ptr<SendQueue> queue(QueueUse use) const {
    MutexLock lock(mu_);
    return queues_[static_cast<size_t>(use)];
  }
  void SetQueue(QueueUse use, std::shared_ptr<SendQueue> queue) {
    MutexLock lock(mu_);
    queues_[static_cast<size_t>(use)] = std::move(queue);
  }
  // Removes the queue unless it was replaced.
  void DropQueue(QueueUse use, const std::shared_ptr<SendQueue>& queue) {
    MutexLock lock(mu_);
    if (queues_[static_cast<size_t>(use)] == queue) queues_[static_cast<size_t>(use)].reset();
  }
  std::atomic<uint64_t> incarnation;     // from the last SetPeers; 0: any
  std::atomic<bool> unreachable{false};  // OnUnreachable is due
  std::atomic<BreakerState> breaker{BreakerState::kClosed};

  // --- the loop's thread ---
  Dial& dial(StreamKind stream) { return dials[stream == StreamKind::kMessages ? 0 : 1]; }
  Dial dials[2];
  bool gone = false;  // removed from the table

 private:
  mutable Mutex mu_;
  std::shared_ptr<SendQueue> queues_[3] KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
