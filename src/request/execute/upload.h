// Logs the large arguments of a write in pieces, ahead of the command itself. Other writes can run
// between the pieces, and the client's input buffer is released piece by piece.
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

// An upload owns itself. It also owns the batch until it resumes it.
class Upload {
 public:
  // Uploads batch.large_args. The batch is resumed once the keyspace holds all pieces, or
  // LargeArgs::error is set.
  static void Begin(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch);
  // Drops an upload whose command will never be logged. Call Node::WakeLog once after a series of
  // calls.
  static void Drop(raft::Node& node, const std::string& id);
  // Calls Drop for each large argument.
  static void DropAll(raft::Node& node, const LargeArgs& args);

 private:
  struct Piece {
    size_t argument = 0;
    uint64_t begin = 0;
    uint64_t end = 0;
    uint64_t growth = 0;  // The piece's share of the command's memory reservation.
  };

  Upload(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch);
  // Proposes pieces until enough are in flight. Only one thread at a time proposes, because the
  // pieces must stay in order. Deletes this object after the last reply.
  void Advance() KIWI_RELEASE(mu_);
  bool TakeNext(Piece* piece) KIWI_REQUIRES(mu_);
  void Propose(const Piece& piece);
  void OnReply(const Piece& piece, std::string_view reply) KIWI_EXCLUDES(mu_);
  void NoteReply(const Piece& piece, std::string_view reply) KIWI_REQUIRES(mu_);
  bool Repeat() KIWI_REQUIRES(mu_);  // Schedules a retry. Returns false if none is left.
  void ReleaseMemory(uint64_t bytes) KIWI_REQUIRES(mu_);
  void GiveBackInput() KIWI_REQUIRES(mu_);
  void Finish();

  raft::Node& node_;
  MemoryBudget& budget_;
  Dispatcher& dispatcher_;
  Batch& batch_;
  LargeArgs& args_;

  Mutex mu_;
  size_t argument_ KIWI_GUARDED_BY(mu_) = 0;  // The argument that is being uploaded.
  uint64_t next_ KIWI_GUARDED_BY(mu_) = 0;    // The offset of the next piece.
  uint64_t held_ KIWI_GUARDED_BY(mu_) = 0;    // The argument's bytes that the keyspace holds.
  int under_way_ KIWI_GUARDED_BY(mu_) = 0;    // Pieces in flight.
  bool proposing_ KIWI_GUARDED_BY(mu_) = false;
  // Set if pieces were lost. Once none is in flight, the upload resumes from held_.
  bool repeats_ KIWI_GUARDED_BY(mu_) = false;
  int repeats_left_ KIWI_GUARDED_BY(mu_);
  // The end of the argument's pages that have been returned to the system.
  uintptr_t given_back_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::request
