// What /health tells: whether this node can serve reads and writes of its cluster now.
//
// - Reads: within the last second this node has asked a question that all linearizable reads depend on, and
//   has got the answer. On a follower that takes a way to the leader and one back; a leader needs the
//   answers of a majority, or its lease.
// - Writes: this node's disk takes them. A leader also commits them, because enough others store them. A
//   follower has also asked the leader, over the stream that carries its forwarded writes, and the leader
//   takes them.
// Nothing is asked unless somebody wants to know the health, and nothing is written to the log.
#pragma once

#include <cstdint>
#include <limits>
#include <memory>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "membership/own_node.h"
#include "raft/core/types.h"

namespace kiwi::membership {

// Thread-safe.
class HealthCheck {
 public:
  explicit HealthCheck(const OwnNode& own) : own_(own) {}

  // What is in the way, for people; empty: nothing. Waits for other nodes half a second at most. Not for
  // threads that apply what the log commits: they may be what it waits for.
  std::string FindFault();

  // --- between nodes; never waits ---
  // The leader's answer to a follower's question, which holds why it takes no writes, if that is so.
  std::string Answer(std::string_view question) const;
  void OnAnswer(raft::NodeId from, std::string_view answer);

 private:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::min();

  // Outlives the check while reads of it are under way.
  struct Proofs {
    Mutex mu;
    CondVar changed;
    // When the latest question was asked that has been answered; monotonic.
    int64_t read_ns KIWI_GUARDED_BY(mu) = kNever;
    int64_t write_ns KIWI_GUARDED_BY(mu) = kNever;
    raft::NodeId write_leader KIWI_GUARDED_BY(mu) = raft::kNoNode;  // who has answered it
    std::string write_fault KIWI_GUARDED_BY(mu);
  };
  class ReadProbe;

  std::string FindLocalFault() const KIWI_EXCLUDES(mu_);
  std::string FindStuckCommit() const KIWI_EXCLUDES(mu_);
  void Ask(int64_t now_ns, raft::NodeId leader);

  const OwnNode own_;
  const std::shared_ptr<Proofs> proofs_ = std::make_shared<Proofs>();
  mutable Mutex mu_;
  int64_t asked_ns_ KIWI_GUARDED_BY(mu_) = kNever;
  // Since when it was seen that the log goes on behind this commit index; 0: it does not.
  mutable raft::LogIndex behind_ KIWI_GUARDED_BY(mu_) = 0;
  mutable int64_t behind_since_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::membership
