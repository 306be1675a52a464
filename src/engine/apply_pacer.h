// Paces the applier by the state of this node: its tier, its memory, its checkpoint and its search
// indexes. The pacer may delay or stop the applier, but never changes a result.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "base/thread.h"
#include "commands/core/command.h"
#include "keyspace/checkpoint.h"
#include "keyspace/defrag_cursor.h"
#include "keyspace/keyspace.h"
#include "keyspace/tier/tier.h"
#include "raft/core/message.h"
#include "raft/node/entry_codec.h"

namespace kiwi::engine {

// Only the thread that holds the node's apply lock may call it. Except for MustLeave, it must hold
// no stripe lock.
class ApplyPacer {
 public:
  // The pointers must outlive the pacer.
  ApplyPacer(keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer)
      : keyspace_(keyspace), checkpointer_(checkpointer) {}

  // `stopping` is set once the server stops, and ends every wait. An offline replay has none.
  void SetStopping(const std::atomic<bool>* stopping) { stopping_ = stopping; }
  // Makes the process exit with a message if the entries up to `last`, which the node replays at
  // its start, do not fit into its memory without a tier.
  void SetReplayEnd(raft::LogIndex last) { replay_end_ = last; }

  // Waits while the cold store cannot be written and the resident data are far above their limit.
  // Returns kBusy if the thread must not wait. An offline replay gets the store's error instead.
  Status BeforeEntry(MayBlock may_block) {
    may_block_ = may_block;
    return tier_ == nullptr ? Status() : AwaitTier();
  }
  // Call this after BeforeEntry if this node has not admitted the entry's writes itself.
  void BeforeReplay();
  // Returns true if the applier must hand over to a thread that may block: the running checkpoint
  // has fallen behind, so the next change of a key may have to write checkpoint data first, or the
  // search indexes, the spiller or defragmentation have, so the next record may have to wait.
  bool MustLeave() const {
    return may_block_ == MayBlock::kNo && (checkpointer_->FallsBehind() || IndexesFallBehind() ||
                                           spiller_falls_behind_ || defrag_.due());
  }
  void AfterRecord(raft::LogIndex index);
  void AfterEntry();

  // Fetches the cold values of the committed entries that `next` yields until it returns null.
  void FetchAhead(FunctionRef<const raft::Entry*()> next);
  // Prepares the keys of the first few records, and returns the size of the others. Returns nullopt
  // if the thread would have to block and must not.
  std::optional<size_t> LookAhead(std::string_view records);
  // Fetches the cold values of one call. Returns false if the thread would have to block and must
  // not.
  bool Fetch(const commands::Command& command, commands::Args args, int db);

 private:
  Status AwaitTier();
  void KeepWithinTier();
  void ExitUnlessReplayFits(raft::LogIndex index);
  bool IndexesFallBehind() const;

  keyspace::Keyspace* const keyspace_;
  keyspace::Checkpointer* const checkpointer_;
  keyspace::Tier* const tier_ = keyspace::Tier::Get();  // Null while tiering is off.
  keyspace::InlineDefrag& defrag_ = keyspace::InlineDefrag::Of(*keyspace_);
  const std::atomic<bool>* stopping_ = nullptr;
  raft::LogIndex replay_end_ = 0;
  MayBlock may_block_ = MayBlock::kYes;
  bool spiller_falls_behind_ = false;
  uint64_t data_bytes_at_purge_ = 0;
  uint64_t replay_checks_ = 0;  // See ExitUnlessReplayFits.
  raft::RecordReader ahead_;
};

}  // namespace kiwi::engine
