// The source shard's side of slot migration. It runs only while this node is the shard's leader.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/shards/core/migration.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/migration/key_reader.h"
#include "cluster/shards/migration/steps.h"

namespace kiwi::shards {

// Lets a backup stop this shard from handing over slots while all shards write their checkpoints.
//
// A migration calls Enter before it freezes its slots, and a backup calls Hold to make Enter fail.
// Holds exist only in one node's memory, and they expire. Losing a hold is safe, because a backup
// verifies that it contains every slot.
//
// Thread-safe. All times are monotonic.
class HandoverGate {
 public:
  // Sets the hold `id`, which makes Enter fail until `until_ms`. Returns kInvalidArgument if too
  // many holds exist.
  Status Hold(uint64_t id, int64_t now_ms, int64_t until_ms) KIWI_EXCLUDES(mu_);
  bool IsHeld(int64_t now_ms) KIWI_EXCLUDES(mu_);

  // Returns false while a backup holds the gate. Otherwise returns true, and occupied() stays true
  // until Leave is called.
  bool Enter(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void Leave() KIWI_EXCLUDES(mu_);
  bool occupied() const KIWI_EXCLUDES(mu_);

 private:
  void DropEnded(int64_t now_ms) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::map<uint64_t, int64_t> until_ms_ KIWI_GUARDED_BY(mu_);  // Expiry times, by hold id.
  bool occupied_ KIWI_GUARDED_BY(mu_) = false;
};

// State that an Export shares with other threads.
struct ExportControls {
  // The phase in which tests pause migrations; kQueued for none.
  std::atomic<Phase> pause{Phase::kQueued};
  std::atomic<uint64_t> keys_sent{0};
  std::atomic<uint64_t> bytes_sent{0};
  std::atomic<int64_t> frozen_at_ns{0};  // monotonic time of the last freeze
  HandoverGate gate;
};

// Carries out an ExportDriver's actions on the source's leader, from the start of a migration until
// it is committed or aborted. Used by one thread. The pointers must outlive the object.
class Export {
 public:
  Export(const LocalShard& local, Migration migration, ExportControls* controls);

  // Runs the migration until it is committed or aborted, this node no longer leads, or it is
  // stopping.
  void Run();

 private:
  struct SentChunk {
    Chunk chunk;
    int64_t sent_unix_ms = 0;  // When the chunk was first sent.
    Channel::Pending reply;
  };

  // Returns the migration's record, or nullopt if Run should return: the migration is decided, or
  // this node is stopping or no longer a serving leader.
  std::optional<Migration> Undecided() const;
  Status Perform(const ExportDriver::Action& action);
  void AwaitResume(Phase phase) const;

  // Sends all keys, and then the changes until few are left. Returns ok once the slots may be
  // frozen.
  Status Copy();
  // Sends the changes until few are left.
  Status CatchUp();
  // Waits while a backup pauses migrations (HandoverGate), but at most for a second.
  Status AwaitGate();
  Status SendRound();
  // Sends the next chunk, and waits while too many are in flight.
  Status Push(Chunk chunk);
  // Waits for the reply to the oldest chunk in flight. After a transient error, resends all chunks
  // in flight.
  Status AwaitOldest();
  Channel::Pending SendChunk(const Chunk& chunk, uint64_t number);
  Status SendStep(const Step& step);
  // Returns an error if the target's time is too far from this shard's, or if this
  // shard's clock has jumped.
  Status CheckClocks(int64_t sent_unix_ms, int64_t target_ms) const;
  // Decides whether to resend a request that failed with `error`. If it should be resent, pauses
  // briefly and returns ok. Otherwise returns the final error.
  Status MayRetry(const Status& error);
  int64_t TimeoutMs() const;

  const LocalShard local_;
  const Channel channel_;
  const Migration migration_;
  ExportControls& controls_;
  const int64_t unix_offset_ms_;  // The shard's clock offset when the export began.
  KeyReader reader_;
  std::deque<SentChunk> in_flight_;
  uint64_t acknowledged_ = 0;  // The number of chunks that the target has applied.
  // Monotonic times.
  int64_t heard_ms_ = 0;     // when the target last replied
  int64_t advanced_ms_ = 0;  // when the target last applied a step
  int64_t thaw_ms_ = 0;      // when the freeze must end; 0 until the slots are frozen
};

// Counts the migrations that this node has run as the source's leader since the process started.
struct MigrationStats {
  uint64_t committed = 0;
  uint64_t aborted = 0;
  uint64_t keys_sent = 0;
  uint64_t bytes_sent = 0;
  int64_t last_wait_us = 0;  // Time from the last freeze until the target activated the slots.
};

// Runs this shard's outgoing migrations. One background thread copies the keys. A second one tells
// each target whether its migration was committed or aborted, so that a long copy does not delay
// those messages.
class Migrator {
 public:
  // Create before the node starts.
  explicit Migrator(const LocalShard& local);

  Status Start();
  MigrationStats stats() const;

  // Queues a migration, and waits until it is in the log. Returns kInvalidArgument if the shard
  // does not own the slots, is already migrating one of them, or does not know the target.
  Status Begin(ShardId target, const SlotSet& slots);
  // Aborts all of this shard's uncommitted outgoing migrations. Returns kInvalidArgument if there
  // are none.
  Status Cancel();
  // Keeps migrations from freezing and handing over slots for `duration_ms`. Replaces an earlier
  // hold with this id. Returns kBusy if a handover is still running, but sets the hold anyway.
  Status Hold(uint64_t id, int64_t duration_ms);
  std::shared_ptr<const ShardState> state() const { return local_.store->state(); }
  // Returns the name of the shard's leader, as far as it is known, or an empty string.
  std::string LeaderName(ShardId id) const;
  // For tests: pauses migrations at the end of kCopying or at the start of kFrozen. Passing nullopt
  // resumes them.
  void Pause(std::optional<Phase> phase) { controls_.pause = phase.value_or(Phase::kQueued); }

 private:
  void RunCurrentExport();
  void FinishDecided();
  Status Finish(const Migration& migration);
  Status SendToTarget(const Step& step);

  const LocalShard local_;
  const Channel channel_{local_};
  ExportControls controls_;
  std::atomic<uint64_t> committed_{0};
  std::atomic<uint64_t> aborted_{0};
  std::atomic<int64_t> last_wait_us_{0};
  // For each target that has not answered an abort, the monotonic time of the next attempt.
  std::map<ShardId, int64_t> retry_ms_;
  runtime::Service exporter_{"kiwi-export", local_.runtime(), runtime::Phase::kBeforeDrain};
  runtime::Service finisher_{"kiwi-finish", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::shards
