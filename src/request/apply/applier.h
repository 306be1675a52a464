// The one writer of the keyspace: applies committed entries, in log order, on every node, and answers
// the clients whose batches this node proposed. Begins and runs checkpoints.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/uploads.h"
#include "raft/node/entry_codec.h"
#include "raft/node/forwarding.h"
#include "raft/node/state_machine.h"
#include "request/apply/local_proposal.h"

namespace kiwi::datadir {
class SnapshotKeeper;
}

namespace kiwi::request {

class BlockedClients;
class BatchRunner;
class BlockingController;
class CommandRecorder;
class MemoryLimiter;
class ReadPath;
class TransactionRunner;
struct Request;
class Batch;

class Applier final : public raft::StateMachine {
 public:
  // All outlive it. clock: the replicated clock of what the keyspace holds.
  Applier(keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
          datadir::SnapshotKeeper* snapshots, const raft::EntryTime& clock);
  // The applier answers this node's clients through these classes, which need the Raft node and so are
  // created after it. They must outlive every call.
  struct RequestPath {
    BatchRunner* runner = nullptr;
    ReadPath* reads = nullptr;
    TransactionRunner* transactions = nullptr;
    BlockingController* blocking = nullptr;
    BlockedClients* blocked = nullptr;
    MemoryLimiter* memory = nullptr;
    CommandRecorder* recorder = nullptr;
  };
  // A node that serves clients calls this before it starts.
  void Connect(const RequestPath& path) { path_ = path; }
  // Before the node starts. forwarded: proposals of this node's clients that another node logs.
  void SetForwarded(raft::NodeId self, raft::ForwardedProposals* forwarded) {
    node_id_ = self;
    forwarded_ = forwarded;
  }

  Status Apply(const raft::Entry& entry, std::span<raft::Proposal* const> local,
               MayBlock may_block) override;
  bool BeginCheckpoint(const raft::SnapshotMeta& meta, MayBlock may_block) override;
  Status RunCheckpoint() override;
  uint64_t StateBytes() const override { return keyspace_->memory_bytes(); }
  bool Receiving() const override { return keyspace_->uploads().any(); }
  void CancelCheckpoint() override { checkpointer_->Cancel(); }
  Result<std::unique_ptr<raft::SnapshotReader>> OpenSnapshot(size_t chunk_bytes) override;
  Result<std::unique_ptr<raft::SnapshotStage>> StageSnapshot() override;
  Status InstallSnapshot(raft::SnapshotStage& stage) override;
  Status CheckForwarded(const raft::RecordReader& record, uint64_t feature_level) const override;
  bool ReserveMemory(uint64_t bytes) override;
  void ReleaseMemory(uint64_t bytes) override;

  // For proposals: one write under the exclusive locks of its keys. False: as ApplyLocal; nothing
  // was done. rest: takes what is large in the reply; null: all is written at once.
  bool RunWrite(ApplyPosition& position, const commands::Command& command, commands::Args args,
                uint64_t db, protocol::ReplyWriter& reply, commands::DeferredReply* deferred,
                uint64_t client_id = 0);
  bool ApplyBatch(ApplyPosition& position, Batch& batch);

 private:
  // Holds all stripes for scripts that follow one another in a batch, which take them all.
  class AllStripes {
   public:
    explicit AllStripes(Applier* applier) : applier_(*applier) {}
    ~AllStripes() { Release(); }
    AllStripes(const AllStripes&) = delete;
    AllStripes& operator=(const AllStripes&) = delete;
    // False: as RunWrite.
    bool Take();
    void Release();

   private:
    static constexpr int kCallsMax = 16;  // then readers have their turn
    Applier& applier_;
    std::optional<keyspace::StripeLock> lock_;
    int calls_ = 0;
  };

  // Progress within the current entry. Apply continues from here if it had to stop.
  struct Progress {
    raft::LogIndex index = 0;  // 0: none is under way
    ApplyPosition position;
    size_t proposals = 0;  // of `local`, wholly applied
    size_t replayed = 0;   // bytes of the records that are being replayed
  };

  void AdvanceClock(const raft::EntryTime& time);
  Status ApplyRecords(std::string_view records, std::span<raft::Proposal* const> local);
  // kBusy: as Apply.
  Status Replay(ApplyPosition& position, std::string_view records);
  // Returns true if this thread must not wait, but its next change may have to write checkpoint data first.
  bool MustLeave() const { return may_block_ == MayBlock::kNo && checkpointer_->FallsBehind(); }
  // Null: the command cannot run, and has no effect on any node.
  const commands::Command* FindWrite(const raft::CommandRecord& record) const;
  size_t PrefetchRequests(const Batch& batch, size_t first);
  size_t PrefetchRecords(std::string_view records);
  bool ApplyRequest(ApplyPosition& position, Batch& batch, Request& request);
  bool ApplyWrite(ApplyPosition& position, Batch& batch, const Request& request,
                  protocol::ReplyWriter& reply);
  bool ApplyRead(const ApplyPosition& position, Batch& batch, const Request& request,
                 protocol::ReplyWriter& reply);
  bool ApplyExec(ApplyPosition& position, Batch& batch, const Request& request,
                 protocol::ReplyWriter& reply);
  static bool IsScriptWrite(const Batch& batch, size_t request);
  // After each record: one command, transaction or script.
  void EndRecord(Batch* cause);
  // Proposes the commands of blocked clients that the last record has something for. The reply to `cause`,
  // if it is not null, waits for them.
  void ServeBlocked(Batch* cause);
  bool RemoveKeys(ApplyPosition& position, Batch& batch);
  Status ReplayTransaction(ApplyPosition& position, const raft::TransactionRecord& record);

  keyspace::Keyspace* const keyspace_;
  keyspace::Checkpointer* const checkpointer_;
  datadir::SnapshotKeeper* const snapshots_;
  RequestPath path_;
  raft::NodeId node_id_ = raft::kNoNode;
  raft::ForwardedProposals* forwarded_ = nullptr;
  // Serialised by the node's apply lock.
  raft::EntryTime clock_;                // as of the last applied entry
  MayBlock may_block_ = MayBlock::kYes;  // the thread that applies the entry
  bool holds_all_ = false;               // AllStripes
  Progress progress_;
  raft::RecordReader reader_;
  raft::RecordReader ahead_;  // PrefetchRecords
  std::string discarded_replies_;
  commands::DeferredReply unread_ = commands::DeferredReply::Unread();
};

}  // namespace kiwi::request
