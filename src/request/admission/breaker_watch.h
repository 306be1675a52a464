// Counts successful and failed batches of one loop for the circuit breaker. While a disk stalls, no
// batch ends. So a batch fails as soon as it exceeds its level's timeout, and its end is not
// counted again.
//
// Watching a batch costs one list insertion and one addition. Sweep passes the counts to the
// breaker.
#pragma once

#include <array>
#include <cstdint>

#include "request/admission/breaker.h"

namespace kiwi::request {

// Links a batch into the watch list of its loop. Only that loop uses it.
struct WatchedBatch {
  WatchedBatch* older = nullptr;  // Null while the batch is not watched.
  WatchedBatch* newer = nullptr;
  int64_t since_ns = 0;
  runtime::Priority level = runtime::Priority::kNormal;
  uint64_t probe = 0;  // The id of a half-open breaker's probe, or 0 for other batches.

  bool watched() const { return older != nullptr; }
};

// The result of a batch or of one of its passes.
enum class BatchEnd : uint8_t {
  kDone,  // A success, unless the batch timed out.
  kStorageError,
  kQueuedTooLong,  // The batch missed its queue deadline but was still executed.
  kProvedNothing,  // Not counted: the batch was refused, paused or had no leader.
};

// Only the loop's thread may use this class. All times are monotonic.
class BreakerWatch {
 public:
  explicit BreakerWatch(Breaker* breaker);  // `breaker` must outlive this object.
  BreakerWatch(const BreakerWatch&) = delete;
  BreakerWatch& operator=(const BreakerWatch&) = delete;

  // Watches the batch until End or until it times out. Its since_ns must not precede that of an
  // earlier batch, and its address must not change meanwhile.
  void Begin(WatchedBatch& batch);
  // Counts the batch's outcome. Does nothing if the batch is not watched.
  void End(WatchedBatch& batch, BatchEnd end, int64_t now_ns);
  // Fails the batches that have timed out, and reports the counts. Call this several times a
  // second.
  void Sweep(int64_t now_ns);

 private:
  void Fail(WatchedBatch& batch, runtime::FailureKind kind, int64_t now_ns);
  void EndProbe(WatchedBatch& batch, Breaker::ProbeResult result, int64_t now_ns);

  Breaker* const breaker_;
  // The sentinels of one circular list per level. A sentinel's `newer` is the oldest batch.
  std::array<WatchedBatch, runtime::kPriorityCount> levels_;
  // Counts that Sweep has not reported yet.
  std::array<runtime::BreakerCounts, runtime::kPriorityCount> counts_;
};

}  // namespace kiwi::request
