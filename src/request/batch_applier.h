// Answers this node's clients while the applier (applier.h) goes through the log. A client's batch
// still holds its parsed arguments, so this class runs those instead of the decoded records, along
// with the reads attached to them, and writes the replies into the batch. It also serves the
// blocked clients that any node's writes have woken.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "clients/pubsub/pubsub.h"
#include "engine/applier.h"
#include "engine/gate.h"
#include "request/batch/batch.h"
#include "request/batch_runner.h"
#include "request/memory/maxmemory.h"
#include "request/stages/blocking.h"
#include "request/stages/command_recorder.h"
#include "request/stages/read_path.h"
#include "request/stages/script_runner.h"
#include "request/stages/transaction_runner.h"
#include "request/user_shares.h"

namespace kiwi::request {

// Has no state of its own. See Applier::Observer for the threads.
class BatchApplier final : public engine::Applier::Observer {
 public:
  // The collaborators must outlive every call.
  struct Parts {
    engine::Applier& applier;
    keyspace::Keyspace& keyspace;
    const runtime::Runtime& runtime;
    pubsub::Pubsub& pubsub;
    BatchRunner runner;
    BlockedClients& blocked;
    BlockingController& blocking;
    MemoryLimiter& memory;
    ReadPath& reads;
    ScriptRunner& scripts;
    TransactionRunner& transactions;
    CommandRecorder& recorder;
    UserShares& shares;
    const engine::ClientGate& gate;
  };

  explicit BatchApplier(const Parts& parts) : parts_(parts) {}

  bool ApplyBatch(raft::Proposal& proposal) override;
  void SetOwnRecords(bool own) override { parts_.pubsub.SetOwnRecords(own); }
  bool FansOut(const commands::Command& command, commands::Args args) const override;
  void OnPop(const commands::Command& command, commands::Args args, const keyspace::Db& db,
             const raft::Waiter& waiter, raft::Proposal* proposal, std::string_view reply) override;
  void OnReplayed(commands::Args args, std::string_view user, int64_t elapsed_ns) override {
    parts_.recorder.NoteReplayed(args, user, elapsed_ns);
  }
  void OnReplayedFor(const engine::Applier::UserWrites& writes) override {
    if (!parts_.gate.loading()) parts_.shares.OnReplayed(writes);
  }
  void ServeBlocked(raft::Proposal* cause) override {
    if (parts_.blocked.woken()) [[unlikely]]
      RunWoken(static_cast<Batch*>(cause));
  }
  void OnApplied() override;
  bool ReserveMemory(uint64_t bytes) override { return parts_.memory.ReserveForwarded(bytes); }
  void ReleaseMemory(uint64_t bytes) override { parts_.memory.budget().Return(bytes); }
  bool FreesMemory() const override { return parts_.memory.evictor().enabled(); }
  const std::atomic<bool>* stopping() const override { return parts_.runtime.stopping(); }

 private:
  // These return false, or nullopt, if the thread would have to block and must not.
  bool ApplyRequest(Batch& batch, Request& request);
  bool ApplyWrite(Batch& batch, const Request& request, resp::ReplyWriter& reply);
  bool ApplyRead(Batch& batch, const Request& request, resp::ReplyWriter& reply);
  bool ApplyExec(Batch& batch, const Request& request, resp::ReplyWriter& reply);
  bool RemoveKeys(Batch& batch);
  // Prepares the keys of a few requests from `first` on, and returns the index after them.
  std::optional<size_t> LookAhead(const Batch& batch, size_t first);

  [[gnu::noinline]] void RunWoken(Batch* cause);

  Parts parts_;
};

}  // namespace kiwi::request
