// Decides when a read on this node is linearizable, and holds reads until then. The leader first
// confirms the index that they must see, by its lease or by asking a quorum (ReadIndex). Then the
// state machine must apply up to that index. One question to the leader serves all reads that are
// waiting when it is asked.
//
// The answers also prove how fresh this node's state is (docs/decisions/017): the index in an
// answer covers every write acknowledged before the question was asked. Reads that accept slightly
// stale data rely on this proof. They never rely on a leader's unsolicited messages, because a
// deposed leader does not know what it has missed.
#pragma once

#include <cstdint>
#include <deque>
#include <limits>
#include <vector>

#include "raft/core/types.h"

namespace kiwi::raft {

// How a read was proven to see all earlier writes.
enum class ReadProof : uint8_t { kLease, kQuorum };

// The node calls either ReadReady or ReadRefused, once, on any thread. The waiter may be destroyed from then on.
class ReadWaiter {
 public:
  virtual ~ReadWaiter() = default;
  // Reports that this node's applied state is fresh enough.
  virtual void ReadReady(ReadProof proof) = 0;
  // Reports that no leader has answered in time, or that this node has not caught up.
  virtual void ReadRefused() = 0;
  // Returns false if the waiter prefers a refusal to a long wait for this node to catch up.
  virtual bool patient() const { return true; }
};

// Guarded by its owner's lock. Its size is bounded, because each connection has one read at a time,
// and refreshes ask one question at a time. Times are monotonic nanoseconds.
class ReadQueue {
 public:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::min();

  struct Ready {
    ReadWaiter* waiter;
    ReadProof proof;
  };

  void Add(ReadWaiter* waiter, int64_t now_ns) { new_.push_back({waiter, now_ns}); }
  bool empty() const { return new_.empty() && asked_.empty() && confirmed_.empty(); }
  // Requests a question even if no read is waiting, to prove that the state is fresh. Does nothing
  // while one is outstanding.
  void Refresh() { refresh_ = asked_.empty(); }
  // Returns true if a read or a refresh needs a question, and not too many questions are unanswered.
  bool WantsToAsk() const {
    return (!new_.empty() && asked_.size() < kQuestionsMax) || (refresh_ && asked_.empty());
  }
  // Notes that the answer to `token` will cover all new reads. `now_ns` must be read before the question is sent.
  void Asked(uint64_t token, int64_t now_ns);
  void Answered(uint64_t token, LogIndex index);
  // Notes that the question was lost, so that its reads ask again.
  void Dropped(uint64_t token);
  // Confirms all new reads without a question, because the leader held a lease at `now_ns`.
  void ConfirmNew(LogIndex index, int64_t now_ns);
  void TakeReady(LogIndex applied, std::vector<Ready>* out);
  // Returns a time before which all acknowledged writes are in the applied state, or kNever.
  int64_t fresh_ns() const { return fresh_ns_; }
  // Takes the reads that arrived before `since_ns` and are unanswered or not patient.
  void TakeLate(int64_t since_ns, std::vector<ReadWaiter*>* out);
  // Takes reads that arrived before `since_ns` and whose answer this node has not applied yet.
  void TakeBehind(int64_t since_ns, std::vector<ReadWaiter*>* out);
  void TakeAll(std::vector<ReadWaiter*>* out);

 private:
  static constexpr size_t kQuestionsMax = 4;

  struct Waiting {
    ReadWaiter* waiter;
    int64_t since_ns;
  };
  struct Question {
    uint64_t token;
    int64_t asked_ns;
    std::vector<Waiting> waiting;
  };
  struct Confirmed {
    LogIndex index;
    int64_t asked_ns;
    ReadProof proof;
    std::vector<Waiting> waiting;
  };
  static void TakeLateOf(std::vector<Waiting>* waiting, int64_t since_ns,
                         std::vector<ReadWaiter*>* out);

  std::vector<Waiting> new_;
  std::deque<Question> asked_;
  std::vector<Confirmed> confirmed_;
  bool refresh_ = false;
  int64_t fresh_ns_ = kNever;
};

}  // namespace kiwi::raft
