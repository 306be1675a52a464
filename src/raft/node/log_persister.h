// Writes the Raft driver's pending entries and state to the log, compacts the log after
// checkpoints, and recovers the log from disk errors.
//
// One thread at a time owns the log (LogWriter::Acquire). The log thread performs every write that
// includes a sync, the periodic syncs and the recovery. A proposing thread takes ownership for a
// few writes without a sync, and so does the net loop that receives a leader's entries. In a
// cluster, a net loop writes only a log in memory: a disk that hung would stop the data links,
// which the leader needs in order to hand over.
//
// Compaction keeps the entries that a connected member or the archiver still needs, because sending
// entries is cheaper than sending a snapshot, and a gap in the archive would lose data. Such a hold
// ends once it leaves the log at more than half of its size limit. A member's hold may exceed that
// by another whole limit while the disk has room, so that it outlasts the transfer and the check of
// a snapshot. This excess does not count towards the limit, so a slow member never delays writes.
//
// A log in memory is compacted as the applier advances, under the same holds but without an excess.
// A voter's hold outlasts a minute of its silence. Followers keep what their leader keeps, because
// a new leader commits nothing while the only other voter needs a snapshot. Such a log also keeps a
// tail of NodeOptions::log_tail_bytes, unless this node leads and all members have it.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/memory_usage.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/thread.h"
#include "raft/core/storage.h"
#include "raft/node/apply_scheduler.h"
#include "raft/node/checkpoint_scheduler.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/progress_watch.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"

namespace kiwi::raft {

// Lets the log thread wait briefly for the next writes of the clients that it has just answered,
// because most of them write again at once. Without the wait they would miss the next sync: two
// sets of clients would take turns, and each sync would cover half as many writes. Decision 032 has
// the measurements.
//
// All counts are numbers of proposals; each connection has at most one proposal at a time. Any
// thread may call Complete; only the log's owner calls the other methods.
class GroupCommitDelay {
 public:
  // Begins a group commit wait. `answered` is the number of proposals that the last sync covered,
  // and `waiting` is the number already queued. Returns false if the log thread should not wait.
  bool Begin(size_t answered, size_t waiting) {
    if (answered == 0 || answered + waiting < 2) return false;
    if (waits_to_skip_ > 0) {
      --waits_to_skip_;
      return false;
    }
    wanted_.store(answered + waiting);
    return true;
  }
  // Returns true if a wait is under way and all expected proposals have arrived.
  bool Complete(size_t waiting) const {
    const size_t wanted = wanted_.load();
    return wanted != 0 && waiting >= wanted;
  }
  // Ends the wait; `waiting` is the number of queued proposals. If too few have arrived, backs off
  // exponentially: Begin skips about twice as many waits after each consecutive miss.
  void End(size_t waiting) {
    const bool succeeded = 8 * waiting >= 7 * wanted_.exchange(0);
    misses_in_a_row_ = succeeded ? 0 : std::min(misses_in_a_row_ + 1, kMissesCounted);
    waits_to_skip_ = (1 << misses_in_a_row_) - 1;
  }

 private:
  static constexpr int kMissesCounted = 7;

  std::atomic<size_t> wanted_{0};  // expected proposals; 0 unless the log thread is waiting
  int misses_in_a_row_ = 0;
  int waits_to_skip_ = 0;
};

// Thread-safe.
class LogPersister {
 public:
  // The objects pointed to must outlive the persister.
  struct Parts {
    Storage* log = nullptr;
    std::function<Status()> resume_log;  // Makes a failed log writable again.
    std::function<Status()> flush_log;   // Frees the space of compacted entries.
    Clock* clock = nullptr;
    LogWriter* writer = nullptr;
    CheckpointScheduler* checkpoints = nullptr;
    Proposer* proposer = nullptr;
    RaftDriver* driver = nullptr;
    ApplyScheduler* applier = nullptr;
    const AppliedState* applied = nullptr;
    const ProgressWatch* progress = nullptr;
  };

  LogPersister(const NodeOptions& options, Parts parts)
      : options_(options), parts_(std::move(parts)) {}

  // Sets a storage health check, which runs a few times a second and may touch the disk. A failed
  // check is treated like a failed log write. Call before Start.
  void SetStorageCheck(std::function<Status()> check) { check_storage_ = std::move(check); }
  // Sets a function that returns true while the disk has room for a log beyond its size limit. It
  // may touch the disk. Without it, there is never room. Call before Start.
  void SetRoomCheck(std::function<bool()> check) { has_room_ = std::move(check); }
  // Starts the log thread. `peers` may be null, and must otherwise outlive the thread.
  Status Start(Peers* peers);
  // Stops the log thread and writes the remaining work. Call after RaftDriver::Stop.
  void Stop();

  // Takes one turn of Raft for the queued proposals and the stepped messages: batches, sends,
  // writes and applies. Leaves the write to the log thread if it needs a sync, or if a net loop in
  // a cluster would write to a disk. Call once after a group of proposals or messages.
  void Kick(MayBlock may_block);
  // Wakes the log thread to write the queued proposals. Bulk proposals need this, because Kick does
  // not write them.
  void Wake();
  // Writes all pending work on this thread, unless another thread owns the log. The caller must
  // apply the entries that this commits.
  void Flush();

  // Waits until the log has the applied entries up to `index`. Fails if the log fails or stalls
  // first, and returns kAborted if the checkpoints are stopped first. Then syncs the log, whatever
  // the fsync mode. Does not wait for that sync if the node stops or the log has failed, because a
  // checkpoint is then the only way to save the data.
  Status AwaitSynced(LogIndex index);
  // Call once a checkpoint is durable. Records it in the log, and compacts the log up to it unless
  // `keeps_log` is set. If this returns an error, the checkpoint counts as failed.
  Status OnCheckpointWritten(const SnapshotMeta& meta, bool keeps_log) KIWI_EXCLUDES(mu_);
  // Lets the next owner of a log in memory drop the entries up to `applied`. Does not block.
  void Release(const SnapshotMeta& applied) KIWI_EXCLUDES(mu_);
  // Does the pending work of OnCheckpointWritten and Release. The caller must own the log, as the
  // caller of Stop does unless the log has failed.
  void Compact() KIWI_EXCLUDES(mu_);

  // Makes compaction keep the entries after `index` for the archiver, unless the log exceeds half
  // of its size limit. 0 means that there is no archiver.
  void SetArchived(LogIndex index) { archived_.store(index); }
  LogIndex archived() const { return archived_.load(); }
  // Returns the index after which the archiver needs entries, or kNoLimit if there is no archiver
  // or its next entry is already compacted.
  LogIndex ArchiverHold() const;

  // Returns the total size of the entries that this process has written.
  uint64_t appended_bytes() const { return appended_bytes_.load(std::memory_order_relaxed); }

  // Takes ownership of the log, and runs `repair` on this thread. Afterwards waits until a failed
  // log accepts writes again. Returns the error of `repair`, or kBusy if either wait takes more
  // than a few seconds.
  Status RepairLog(FunctionRef<Status()> repair);

 private:
  enum class Owner : uint8_t { kLogThread, kCheckpointThread, kProposer, kLifecycle };
  // A reader needs the entries after `index`, which are kept up to a log of `log_bytes_max`.
  struct Hold {
    LogIndex index = 0;
    uint64_t log_bytes_max = 0;
  };

  void Run();
  // Writes until no work is left, or until the limit for this kind of `owner` is reached. The
  // caller must own the log. Releases the log afterwards, unless a write has failed.
  void Drive(Owner owner);
  bool HasWork() const;
  // Returns false if the write has failed.
  bool Write(LogWork& work, bool sync, bool caller_applies) KIWI_EXCLUDES(mu_);
  void OnPersisted(LogWork& work, bool caller_applies);
  void DelayForGroupCommit();
  // Tells the checkpoint scheduler the size of the log without excess_bytes_.
  void NoteLogSize();
  // Returns the holds that the log can still serve, by ascending index.
  std::vector<Hold> FindHolds() const;
  bool CompactsWithoutBlocking() const;
  // Returns true if a log in memory has too many entries that it could not spill to scratch files.
  bool SpillLags() const;
  // Returns the last index before the tail that a log in memory keeps, or kNoLimit for no tail.
  LogIndex IndexBeforeTail() const;
  // Removes the entries up to `checkpoint` that are not held. The caller must own the log.
  Status RemoveUnheld(LogIndex checkpoint);
  // Makes a compaction due if the log has an excess that no member needs, or that the disk cannot
  // afford. The next checkpoint may be far off.
  void ReviewExcess() KIWI_EXCLUDES(mu_);
  void Recover();

  const NodeOptions& options_;
  const Parts parts_;
  const uint64_t memory_bytes_ = memory::LimitBytes();
  Peers* peers_ = nullptr;
  std::function<Status()> check_storage_ = [] { return Status(); };
  std::function<bool()> has_room_ = [] { return false; };
  GroupCommitDelay group_commit_delay_;
  runtime::Service thread_{"kiwi-log"};

  // The log write that failed. No thread can acquire the log until the log thread has retried this
  // write successfully.
  std::atomic<LogWork*> failed_work_{nullptr};
  std::atomic<bool> repair_waits_{false};  // Makes the owner release the log for RepairLog.

  std::atomic<LogIndex> archived_{0};
  // Only the log's owner changes these two.
  std::atomic<uint64_t> appended_bytes_{0};
  std::atomic<uint64_t> excess_bytes_{0};  // kept for a member, beyond half of the size limit

  Mutex mu_;
  std::optional<SnapshotMeta> compact_to_ KIWI_GUARDED_BY(mu_);
  bool keeps_log_ KIWI_GUARDED_BY(mu_) = false;  // compact_to_ is only to be recorded.
  std::atomic<bool> compaction_due_{false};  // True while compact_to_ is set; written under mu_.
};

}  // namespace kiwi::raft
