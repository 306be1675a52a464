// Decides which users of a node step back from Normal to Heavy
// (docs/decisions/053-one-order-per-priority.md). It has no clock and no threads.
//
// A user becomes *dominant* if the node is saturated and the user's recent load is at least half of
// the largest. Dominant users step back after each request of a user who is not dominant. So a sole
// application never steps back, nor do applications of similar weight.
//
// Stepping back costs throughput, so a rare request, such as a health check, has that effect only
// for a moment. The time grows to kContentionNs for a user who sends more than one request a second
// or keeps waiting, and while circuits refuse requests.
//
// Stepping back lowers both the user's load and the node's, so the thresholds for staying dominant
// are half of those for becoming so, and must be missed for kHoldNs. The hold doubles for a user
// who is dominant again at once.
#pragma once

#include <cstdint>
#include <span>

namespace kiwi::scheduler {

// Not thread-safe. Times are monotonic nanoseconds above 0.
class ShareRule {
 public:
  static constexpr int64_t kHoldNs = 2'000'000'000;
  static constexpr int64_t kContentionNs = 5'000'000'000;

  // The rule's memory of one user. The caller owns it.
  class User {
   public:
    void Charge(uint64_t ns) { used_ns_ += ns; }

   private:
    friend class ShareRule;
    uint64_t used_ns_ = 0;  // Since the last sample.
    double load_ = 0;       // A moving average, in cores.
    bool dominant_ = false;
    int64_t hold_ns_ = kHoldNs;
    int64_t until_ns_ = 0;           // The end of the current or the last hold.
    int64_t contends_until_ns_ = 0;  // Until then, dominant users step back for this one.
  };

  struct Node {
    // The utilisation of the busiest resource since the last sample. It exceeds 1 if a long command
    // has ended.
    double busy = 0;
    // The circuit breaker refuses requests, so a low load does not show that a user has calmed
    // down.
    bool shedding = false;
  };

  // Judges all users by what they were charged. Call this about ten times a second.
  void Sample(std::span<User* const> users, const Node& node, int64_t now_ns);
  // Notes that the user has a request for data. Call this at most once per user and sample. Returns
  // true if that makes users step back. `waits` says that the request is stuck in a queue.
  bool OnRequest(User& user, int64_t now_ns, bool waits = false);
  bool StepsBack(const User& user, int64_t now_ns) const {
    return user.dominant_ && now_ns < contended_until_ns_;
  }

 private:
  void Judge(User& user, double top_load, const Node& node, int64_t now_ns) const;

  int64_t sampled_ns_ = 0;
  double busy_ = 0;                 // A moving average.
  int64_t busy_until_ns_ = 0;       // From this time on, the node has been calm for kHoldNs.
  int64_t contended_until_ns_ = 0;  // The latest User::contends_until_ns_.
  bool any_dominant_ = false;
  bool shedding_ = false;
};

}  // namespace kiwi::scheduler
