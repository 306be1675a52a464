// The disk of a simulated node: a file of checksummed records. A crash keeps the synced records and
// any prefix of the rest, possibly torn or with a flipped bit. The core reads only the log that the
// synced records form.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "raft/core/core.h"
#include "raft/core/storage.h"
#include "sim/raft/machine.h"

namespace kiwi::sim {

// One atomic record.
struct DiskBatch {
  std::optional<raft::HardState> hard_state;
  std::optional<raft::Membership> membership;
  std::optional<raft::SnapshotMeta> snapshot;  // installed from a leader
  MachinePtr snapshot_state;                   // with snapshot
  std::vector<raft::Entry> entries;
  std::optional<raft::SnapshotMeta> checkpoint;  // made here
  raft::LogIndex compact_to = 0;
};

// A LogReader over the applied batches.
class SimLog final : public raft::LogReader {
 public:
  void Apply(const DiskBatch& batch);
  bool Has(raft::LogIndex index, raft::Term term) const {
    const Result<raft::Term> stored = TermAt(index);
    return stored.ok() && *stored == term;
  }

  Result<raft::InitialState> GetInitialState() const override { return state_; }
  Result<std::vector<raft::Entry>> Entries(raft::LogIndex lo, raft::LogIndex hi,
                                           uint64_t max_bytes) const override;
  Result<raft::Term> TermAt(raft::LogIndex index) const override;
  raft::LogIndex FirstIndex() const override { return first_; }
  raft::LogIndex LastIndex() const override { return first_ + entries_.size() - 1; }
  Result<raft::SnapshotMeta> GetSnapshot() const override;

  const raft::HardState& hard_state() const { return state_.hard_state; }
  const raft::SnapshotMeta& snapshot() const { return snapshot_; }
  // While set, GetSnapshot() reports that a snapshot is being made.
  void SetSnapshotBusy(bool busy) { snapshot_busy_ = busy; }
  // While slow, requested entries must be fetched first. wanted() is the first such entry, or 0.
  void SetSlow(bool slow) { slow_ = slow; }
  raft::LogIndex wanted() const { return wanted_; }
  void Fetch() { fetched_ = std::exchange(wanted_, 0); }

 private:
  raft::InitialState state_;
  raft::SnapshotMeta snapshot_;
  bool snapshot_busy_ = false;
  bool slow_ = false;
  mutable raft::LogIndex wanted_ = 0;
  raft::LogIndex fetched_ = 0;
  raft::LogIndex first_ = 1;
  raft::Term before_first_ = 0;
  std::vector<raft::Entry> entries_;
};

class SimDisk {
 public:
  // Appends a record, and returns the offset after it. Nothing is durable yet.
  size_t Write(const DiskBatch& batch);
  void SyncTo(size_t offset) { synced_ = std::max(synced_, offset); }
  size_t size() const { return bytes_.size(); }

  enum class Loss { kNone, kTail, kTorn };
  // Simulates a power failure: any prefix of the unsynced bytes survives, perhaps damaged.
  Loss Crash(Random* random);
  // Loses some of the last entries, as if only terms, votes, membership changes and snapshots had
  // been synced. Returns false if there are none to lose.
  bool LoseEnd(Random* random);
  // Corrupts a synced record other than the last. Returns false if there is none.
  bool FlipDurableBit(Random* random);

  // The durable checkpoint of the state machine, beside the log.
  void SetCheckpoint(MachinePtr state) { checkpoint_ = std::move(state); }

  // Reads everything back. A damaged end is cut off as torn; damage before it is kCorruption.
  Status Recover(SimLog* log, MachinePtr* state);

 private:
  std::string bytes_;
  size_t synced_ = 0;
  MachinePtr checkpoint_ = std::make_shared<const Machine>();
};

}  // namespace kiwi::sim
