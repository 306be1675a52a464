// Brings the large arguments of a write into the log, in pieces, ahead of the command itself. Between two pieces
// other writes have their turn, and the memory of the client's input is given back piece by piece.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "raft/node/node.h"
#include "request/admission/dispatcher.h"
#include "request/admission/memory_budget.h"
#include "request/batch.h"

namespace kiwi::request {

// Owns itself, and the batch until it is resumed.
class Upload {
 public:
  // Uploads batch.large_args. The batch runner goes on with the batch once the keyspace has all of it, or
  // LargeArgs::error is set.
  static void Begin(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch);
  // Drops an upload whose command will not come. Node::WakeLog once after a round of them.
  static void Drop(raft::Node& node, const std::string& id);

 private:
  struct Piece {
    size_t argument = 0;
    uint64_t begin = 0;
    uint64_t end = 0;
  };

  Upload(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch);
  // Proposes pieces until enough are under way. One thread at a time does so, because pieces must keep their order.
  // Destroys this after the last one.
  void Advance() KIWI_RELEASE(mu_);
  bool TakeNext(Piece* piece) KIWI_REQUIRES(mu_);
  void Propose(const Piece& piece);
  void OnReply(const Piece& piece, std::string_view reply) KIWI_EXCLUDES(mu_);
  void NoteReply(const Piece& piece, std::string_view reply) KIWI_REQUIRES(mu_);
  bool Repeat() KIWI_REQUIRES(mu_);  // false: it was tried too often
  void ReleaseMemory(uint64_t bytes) KIWI_REQUIRES(mu_);
  void GiveBackInput() KIWI_REQUIRES(mu_);
  void Finish();

  raft::Node& node_;
  MemoryBudget& budget_;
  Dispatcher& dispatcher_;
  Batch& batch_;
  LargeArgs& args_;

  Mutex mu_;
  size_t argument_ KIWI_GUARDED_BY(mu_) = 0;  // the one that is uploaded now
  uint64_t next_ KIWI_GUARDED_BY(mu_) = 0;    // of its bytes: to be proposed
  uint64_t held_ KIWI_GUARDED_BY(mu_) = 0;    // so many are in the keyspace
  int under_way_ KIWI_GUARDED_BY(mu_) = 0;    // pieces
  bool proposing_ KIWI_GUARDED_BY(mu_) = false;
  // Pieces were lost. Once none is under way, the upload goes on from held_.
  bool repeats_ KIWI_GUARDED_BY(mu_) = false;
  int repeats_left_ KIWI_GUARDED_BY(mu_);
  uintptr_t given_back_ KIWI_GUARDED_BY(mu_) = 0;  // the argument's pages before this address are
};

}  // namespace kiwi::request
