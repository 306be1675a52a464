// The applier is the only writer of the keyspace. On every node it applies committed entries in log
// order. It also starts and runs checkpoints. Any thread may apply entries while it holds the
// node's apply lock.
//
// An entry is applied in one of two ways, which must have the same effect. Records of other nodes,
// and all records after a restart, are decoded and replayed, and their replies are discarded. A
// proposal of this node's client still holds its parsed arguments, so the applier hands it to its
// Observer (request/batch_applier.h), which runs those instead. Both ways end in RunWrite and
// RunTransactionRecord.
//
// A net loop must not wait for a stripe or a checkpoint. If it would have to, Apply returns kBusy
// in the middle of the entry, and a thread that may block resumes from the saved Progress.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "engine/apply_pacer.h"
#include "engine/apply_watch.h"
#include "engine/bans.h"
#include "engine/event_appender.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/uploads.h"
#include "raft/node/entry_codec.h"
#include "raft/node/forwarding.h"
#include "raft/node/state_machine.h"

namespace kiwi::datadir {
class SnapshotKeeper;
}

namespace kiwi::engine {

class InternalWrite;

// Returns the value for raft::Guard::digest, which makes all nodes skip the guarded records if the
// ACL user or the slot states have changed. A `slots_version` of 0 accepts any slot states.
inline uint64_t GuardDigest(uint64_t user_digest, uint64_t slots_version) {
  return user_digest + slots_version;
}

// Returns true if the records protected by `guard` should be applied. That requires that the
// guard's ACL user is unchanged, and that the slot states are unchanged too, unless the guard
// accepts any slot states. `slots_version` is their current version.
bool GuardHolds(const raft::Guard& guard, const keyspace::Metadata& metadata,
                uint64_t slots_version);

// Returns the number of command and transaction records in `records`.
uint64_t CountRecords(std::string_view records);

class Applier final : public raft::StateMachine {
 public:
  // The records of one batch that a user has sent to another node, after their replay.
  struct UserWrites {
    std::string user;
    uint64_t bytes = 0;
    uint64_t ns = 0;
    bool for_data = false;  // False if all were internal writes, such as that of ACL SETUSER.
  };

  // The applier's view of this node's clients. Except for the methods on memory, only the applying
  // thread calls it. Offline tools have none.
  class Observer {
   public:
    virtual ~Observer() = default;
    // Applies and answers a client's proposal. Returns false if the thread would have to block and
    // must not. It is then called again.
    virtual bool ApplyBatch(raft::Proposal& batch) = 0;
    // Says whether the following records are this node's own.
    virtual void SetOwnRecords(bool own) = 0;
    // Returns true if the PUBLISH has too many receivers for a net loop.
    virtual bool FansOut(const commands::Command& command, commands::Args args) const = 0;
    // Reports a blocking pop of any node's client, whose stripes are still locked. `batch` is null
    // for a replayed one.
    virtual void OnPop(const commands::Command& command, commands::Args args,
                       const keyspace::Db& db, const raft::Waiter& waiter, raft::Proposal* batch,
                       std::string_view reply) = 0;
    // Reports the duration of a replayed write that is not fast, for SLOWLOG. `user` is empty
    // for a write without a guard.
    virtual void OnReplayed(commands::Args args, std::string_view user, int64_t elapsed_ns) = 0;
    virtual void OnReplayedFor(const UserWrites& writes) = 0;
    // Serves the blocked clients that changes have woken. The reply to `cause`, which may be null,
    // waits for them.
    virtual void ServeBlocked(raft::Proposal* cause) = 0;
    // Reports that an entry, a part of one, or a snapshot has been applied.
    virtual void OnApplied() = 0;
    // See the methods of raft::StateMachine with these names.
    virtual bool ReserveMemory(uint64_t bytes) = 0;
    virtual void ReleaseMemory(uint64_t bytes) = 0;
    virtual bool FreesMemory() const = 0;
    // Returns the flag that is set once the server stops.
    virtual const std::atomic<bool>* stopping() const = 0;
  };

  // One write, and who waits for its reply.
  struct Write {
    const commands::Command& command;
    commands::Args args;
    uint64_t db = 0;
    const keyspace::HashedKey* key = nullptr;  // Null, or the key in args[1].
    uint64_t client_id = 0;
    const raft::Waiter* waiter = nullptr;  // Set for a blocking pop.
    raft::Proposal* batch = nullptr;       // The proposal of a blocking pop from this node.
  };

  // The pointers must outlive the applier. `clock` is the replicated time of the last entry that
  // the keyspace contains.
  Applier(keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
          datadir::SnapshotKeeper* snapshots, const raft::EntryTime& clock);

  // Callback that receives the name and the bytes of each skipped poison record, that is, a record
  // that has crashed or hung a node (raft/node/poison_tracker.h). The callback may block.
  using OnPoisonSkip =
      std::function<void(raft::RecordPosition, std::string_view name, std::string_view bytes)>;
  // Lets the applier answer clients. Call this before the node starts. `observer` must outlive
  // every call to the applier. It cannot be a constructor argument, because it needs the Raft node,
  // which is created after the applier.
  void Connect(Observer* observer, OnPoisonSkip on_poison_skip);
  // `forwarded` holds the proposals that this node has forwarded to the leader for its clients.
  // Call this before the node starts.
  void SetForwarded(raft::NodeId self, raft::ForwardedProposals* forwarded) {
    node_id_ = self;
    forwarded_ = forwarded;
  }
  // Skips the record at `position` and the rest of its entry. Only an offline replay may use this,
  // because a node would diverge from its peers.
  void StopAt(raft::RecordPosition position) { stop_ = position; }
  // Returns the bans as of the last applied entry. Any thread may call this, and it never waits for
  // the applier.
  commands::Bans bans() const KIWI_EXCLUDES(bans_mu_);
  ApplyPacer& pacer() { return pacer_; }
  ApplyWatch& watch() { return watch_; }
  const EventAppender& events() const { return events_; }
  // Returns the time of the last applied entry. Only the applying thread may call this.
  const raft::EntryTime& clock() const { return clock_; }

  Status Apply(const raft::Entry& entry, std::span<raft::Proposal* const> local,
               MayBlock may_block) override;
  void FetchAhead(FunctionRef<const raft::Entry*()> next) override { pacer_.FetchAhead(next); }
  Status StoreMark(const raft::MarkRule& rule) override { return watch_.Store(rule); }
  raft::RecordSummary Summarize(const raft::Entry& entry, uint64_t record) const override;
  void SkipPoison(const raft::PoisonSkip& skip) override;
  bool BeginCheckpoint(const raft::SnapshotMeta& meta, MayBlock may_block) override;
  Status RunCheckpoint(const raft::CheckpointPace& pace) override;
  uint64_t StateBytes() const override { return keyspace_->memory_bytes(); }
  bool Receiving() const override { return keyspace_->uploads().any(); }
  void AbandonCheckpoint() override { checkpointer_->Abandon(); }
  void CancelCheckpoint() override { checkpointer_->Cancel(); }
  void DropCheckpoint() override;
  Result<std::unique_ptr<raft::SnapshotReader>> OpenSnapshot(size_t chunk_bytes) override;
  Result<std::unique_ptr<raft::SnapshotStage>> StageSnapshot() override;
  Status InstallSnapshot(raft::SnapshotStage& stage) override;
  Status CheckForwarded(const raft::RecordReader& record, uint64_t feature_level) const override;
  bool FindSlots(raft::ArgSpan args, std::vector<uint16_t>* slots) const override;
  bool ReserveMemory(uint64_t bytes) override { return observer_->ReserveMemory(bytes); }
  void ReleaseMemory(uint64_t bytes) override { observer_->ReleaseMemory(bytes); }
  bool FreesMemory() const override { return observer_->FreesMemory(); }

  // --- for Observer::ApplyBatch ---
  // The Run methods return false, without any effect, if the thread would have to block and must
  // not.
  const keyspace::AccessContext& access() const { return progress_.access; }
  MayBlock may_block() const { return may_block_; }
  // Returns acl::UserDigest. Every batch is guarded by one, so the last result is cached.
  uint64_t DigestOfUser(std::string_view user);
  // Returns true if the records after `guard` take effect. Otherwise call SkipRecords for them.
  // Puts the work limit of the guard's user into access(), until those records end.
  bool Holds(const raft::Guard& guard);
  void SkipRecords(std::string_view records) { progress_.ordinal += CountRecords(records); }
  // Runs one write under the exclusive locks of its keys. `deferred` receives the large parts of
  // the reply. If it is null, the whole reply is written at once.
  bool RunWrite(const Write& write, resp::ReplyWriter& reply, commands::DeferredReply* deferred);
  // Runs a write whose reply no client on this node awaits.
  bool RunUnanswered(const Write& write);
  // Calls `run` for a transaction that writes, under the exclusive locks of `stripes`. It gets the
  // random seed, and the error if a ban refuses the transaction. `record` returns the encoded
  // transaction, and is called only if there are bans. Only `first` need be locked at the start
  // (FirstStripes).
  bool RunTransactionRecord(keyspace::StripeSet stripes, keyspace::StripeSet first,
                            FunctionRef<std::string()> record,
                            FunctionRef<void(uint64_t seed, std::string_view refusal)> run);
  // Notifies keyspace listeners, and serves any blocked clients woken by the record. Call this
  // after each command, transaction or script. `cause` is the batch that proposed it, or null.
  void EndRecord(raft::Proposal* cause);

  // For tests: makes this node diverge, by writing an extra key while it applies one of the next
  // entries. Any thread may call this.
  void PlantDivergence() { planting_ = true; }

 private:
  // The progress within the current entry, so that Apply can resume after it had to stop.
  struct Progress {
    raft::LogIndex index = 0;  // 0 between entries.
    keyspace::AccessContext access;
    uint64_t seed = 0;
    // The zero-based number of the next command or transaction within the entry, used to derive its
    // random seed. Skipped records count too, so this equals raft::RecordPosition::record.
    uint64_t ordinal = 0;
    size_t proposals = 0;    // Local proposals that are completely applied.
    size_t replayed = 0;     // Bytes already consumed from the records being replayed.
    size_t guarded_end = 0;  // The value of `replayed` after the records of user_writes_, or 0.
    size_t unguarded = 0;    // Bytes of those records that follow the current guard's.
    // This node's forwarded proposal at `replayed`, if it is partly applied.
    raft::Proposal* forwarded = nullptr;
    raft::Stripes marked = raft::kEveryStripe;  // as the entry's envelope says
  };

  struct UserDigest {
    std::string user;
    uint64_t metadata_version = 0;
    uint64_t digest = 0;
    keyspace::UserWorkLimit limit = {};
  };

  keyspace::UserWorkLimit WorkLimitOf(std::string_view user, uint64_t digest);
  void UseWorkLimitOf(std::string_view user);
  void WritePlantedKey();
  // Read leases trust the envelope's stripes, so no record may lock others but those of events.
  bool IsMarked(keyspace::StripeSet stripes) const {
    return (stripes.bits() & ~progress_.marked) == 0;
  }
  void AdvanceClock(const raft::EntryTime& time);
  Status ApplyRecords(std::string_view records, std::span<raft::Proposal* const> local);
  // Applies a proposal of this node. Returns false if the thread would have to block and must not.
  bool ApplyOwn(raft::Proposal* proposal);
  bool ApplyInternal(InternalWrite& write);
  const keyspace::Metadata& metadata() const { return keyspace_->metadata(); }
  // Decodes and applies records. Returns kBusy if the thread would have to block and must not.
  Status Replay(std::string_view records);
  Status ReplayRecords(std::string_view records);
  // Begins and ends the timing of guarded records. `offset` is that of the next record.
  void BeginUserWrites(const raft::Guard& guard, size_t offset);
  void EndUserWritesAt(size_t offset);
  std::string_view ReplayedUser() const;  // Empty outside the records of user_writes_.
  // Applies reader_'s current command or transaction, whose encoding is `bytes`.
  Status ReplayRecord(std::string_view bytes);
  Status SkipPoisonRecord(std::string_view bytes);
  // Returns the proposal that this node forwarded as `origin`, or null to replay its records.
  raft::Proposal* TakeForwarded(const raft::Origin& origin);
  void RefreshBans() KIWI_EXCLUDES(bans_mu_);
  // Returns the command table entry for a logged write. Returns null if the write is invalid, in
  // which case all nodes skip it.
  const commands::Command* FindWrite(const raft::CommandRecord& record) const;
  // Returns a writer for replies that will be discarded, because no client on this node is waiting
  // for them. The writer drops the large parts of a reply.
  resp::ReplyWriter DiscardedReply();
  Status ReplayTransaction(const raft::TransactionRecord& record, std::string_view bytes);

  keyspace::Keyspace* const keyspace_;
  keyspace::Checkpointer* const checkpointer_;
  datadir::SnapshotKeeper* const snapshots_;
  // These fields are unset if the applier has no clients, as in an offline replay.
  Observer* observer_ = nullptr;
  OnPoisonSkip on_poison_skip_;

  raft::NodeId node_id_ = raft::kNoNode;
  raft::ForwardedProposals* forwarded_ = nullptr;
  raft::RecordPosition stop_;
  mutable Mutex bans_mu_;
  keyspace::Metadata::Text published_bans_ KIWI_GUARDED_BY(bans_mu_);
  ApplyWatch watch_;
  std::atomic<bool> planting_{false};
  // The node's apply lock guards the following fields.
  raft::EntryTime clock_;  // The time of the last applied entry.
  MayBlock may_block_ = MayBlock::kYes;
  ApplyPacer pacer_{keyspace_, checkpointer_};
  Progress progress_;
  EventAppender events_{keyspace_};
  std::map<raft::RecordPosition, raft::PoisonSkip> poison_skips_;
  raft::LogIndex drop_end_ = 0;  // Records of clients are dropped in the entries before this one.
  uint64_t bans_version_ = 0;    // The Metadata::version from which bans_ was read.
  commands::Bans bans_;
  UserDigest last_digest_;
  std::map<uint64_t, int64_t> work_limits_;  // By acl::UserDigest, because decoding a user is slow.
  UserWrites user_writes_;
  LapTimer user_timer_;
  raft::RecordReader reader_;
  std::string translated_;  // The records of an old entry (old_records.h).
  std::string discarded_replies_;
  commands::DeferredReply unread_ = commands::DeferredReply::Unread();
};

}  // namespace kiwi::engine
