#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <optional>
#include <string_view>

#include "base/status.h"
#include "shard/core/migration.h"
#include "shard/migration/channel.h"
#include "shard/migration/handover_gate.h"
#include "shard/migration/key_reader.h"

namespace kiwi::shard {

// Values that exports share with other threads.
struct ExportControls {
  std::atomic<Phase> pause{Phase::kQueued};  // kQueued pauses nothing.
  std::atomic<uint64_t> keys_sent{0};
  std::atomic<uint64_t> bytes_sent{0};
  std::atomic<int64_t> frozen_at_ns{0};  // monotonic time of the last freeze
  HandoverGate gate;
};

// Carries out an ExportDriver's actions on the source's leader, from the start of a migration to
// its decision. Used by one thread. The pointers must outlive it.
class Export {
 public:
  Export(const LocalShard& local, const ServiceThread* thread, Migration migration,
         ExportControls* controls);

  // Returns when the migration is decided, this node no longer leads, or the thread is stopping.
  void Run();

 private:
  struct SentChunk {
    Chunk chunk;
    int64_t sent_unix_ms = 0;  // of the first attempt
    Channel::Pending reply;
  };

  // Returns the migration's record, or nullopt if this export should end.
  std::optional<Migration> Undecided() const;
  Status Perform(const ExportDriver::Action& action);
  void AwaitResume(Phase phase) const;

  // Returns ok once the slots may be frozen.
  Status Copy();
  // Sends the changes until few are left.
  Status CatchUp();
  // Waits until no backup holds the gate, but at most for a second.
  Status AwaitGate();
  Status SendRound();
  // Sends the next chunk, and waits while too many are in flight.
  Status Push(Chunk chunk);
  // Waits for the reply to the oldest chunk in flight. After a transient error, resends them all.
  Status AwaitOldest();
  Channel::Pending SendChunk(const Chunk& chunk, uint64_t number);
  Status SendStep(const Step& step);
  // Returns an error if the target's time in `reply` is too far from this shard's, or if this shard's clock has jumped.
  Status CheckClocks(int64_t sent_unix_ms, std::string_view reply) const;
  // Returns ok after a pause if a request that has failed with `error` should be sent again.
  Status MayRetry(const Status& error);
  int64_t TimeoutMs() const;

  const LocalShard local_;
  const ServiceThread& thread_;
  const Channel channel_;
  const Migration migration_;
  ExportControls& controls_;
  const int64_t unix_offset_ms_;  // the shard's clock offset at the start
  KeyReader reader_;
  std::deque<SentChunk> in_flight_;
  uint64_t acknowledged_ = 0;  // chunks that the target has applied
  // Monotonic times.
  int64_t heard_ms_ = 0;  // the target's last reply
  int64_t advanced_ms_ = 0;  // the target's last applied step
  int64_t thaw_ms_ = 0;  // deadline of the freeze; 0 before it
};

}  // namespace kiwi::shard
