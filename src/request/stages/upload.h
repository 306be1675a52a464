// Logs the large arguments of a write in pieces, ahead of the command itself. Other writes can run
// between the pieces, and the client's input buffer is released piece by piece.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "commands/core/command.h"
#include "engine/internal_write.h"
#include "engine/upload_commands.h"
#include "request/batch/batch.h"
#include "request/memory/maxmemory.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::request {

struct LargeArgs {
  // Returns null if the command takes no uploads or has no large argument besides its keys. The
  // result points into `args`.
  static std::unique_ptr<LargeArgs> Of(const commands::Command& command, commands::Args args);

  struct Argument {
    size_t place = 0;  // The argument's index in the command.
    std::string id;
    std::string_view bytes;  // Points into the client's input.
  };
  std::vector<Argument> arguments;
  // The logged form of the command, which refers to the uploads by id.
  std::vector<std::string_view> logged;
  std::vector<std::string> texts;  // Owns the strings in `logged` that are not original arguments.
  std::string error;               // The error reply if the upload has failed.
  // If false, most memory pages of each argument are freed as they are uploaded, and read as zeros
  // from then on.
  bool keeps_input = false;
};

// Sends the large arguments of one request through the log. It uses the parked batch's input and
// memory reservation, and deletes itself when it is done.
class Upload {
 public:
  // Uploads batch.large_args. Completes once the keyspace holds all pieces, or
  // LargeArgs::error is set.
  static runtime::Future<Status> Begin(raft::Node& node, MemoryBudget& budget, Batch& batch);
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

  Upload(raft::Node& node, MemoryBudget& budget, Batch& batch);
  // Proposes pieces until enough are in flight. Only one thread at a time proposes, because the
  // pieces must stay in order. Deletes this object after the last reply.
  void Advance() KIWI_RELEASE(mu_);
  bool TakeNext(Piece* piece) KIWI_REQUIRES(mu_);
  void Propose(const Piece& piece);
  void OnReply(const Piece& piece, const engine::WriteResult& result) KIWI_EXCLUDES(mu_);
  void NoteReply(const Piece& piece, const engine::WriteResult& result) KIWI_REQUIRES(mu_);
  bool Repeat() KIWI_REQUIRES(mu_);  // Schedules a retry. Returns false if no retries are left.
  void GiveBackInput() KIWI_REQUIRES(mu_);
  void Finish();

  raft::Node& node_;
  MemoryBudget& budget_;
  Batch& batch_;
  LargeArgs& args_;
  const runtime::Future<Status> done_;

  Mutex mu_;
  size_t argument_ KIWI_GUARDED_BY(mu_) = 0;  // The argument that is being uploaded.
  uint64_t next_ KIWI_GUARDED_BY(mu_) = 0;    // The offset of the next piece.
  // How many bytes of the current argument the keyspace has stored so far.
  uint64_t held_ KIWI_GUARDED_BY(mu_) = 0;
  int in_flight_ KIWI_GUARDED_BY(mu_) = 0;  // Pieces in flight.
  bool proposing_ KIWI_GUARDED_BY(mu_) = false;
  // Set if pieces were lost. Once no piece is in flight, the upload resumes from offset held_.
  bool repeats_ KIWI_GUARDED_BY(mu_) = false;
  int repeats_left_ KIWI_GUARDED_BY(mu_);
  // The address up to which the argument's pages have been returned to the operating system.
  uintptr_t given_back_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::request
