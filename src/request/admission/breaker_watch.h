// Counts successful and failed batches of one loop for the circuit breaker. While a disk stalls, no batch
// ends. So a batch fails as soon as it exceeds its level's timeout, and its end is not counted again.
//
// Each batch costs an entry in a list, in order of arrival, and one addition. Sweep passes the counts to the
// breaker.
#pragma once

#include <array>
#include <cstdint>

#include "request/admission/breaker.h"

namespace kiwi::request {

// The loop's part of a batch.
struct WatchedBatch {
  WatchedBatch* older = nullptr;  // null: it is not watched
  WatchedBatch* newer = nullptr;
  int64_t since_ns = 0;
  runtime::Priority level = runtime::Priority::kNormal;
  uint64_t probe = 0;  // of a half-open breaker; 0: it is none

  bool watched() const { return older != nullptr; }
};

// The result of a batch or of one of its passes.
enum class BatchEnd : uint8_t {
  kDone,  // a success, if it was in time
  kStorageError,
  kQueuedTooLong,  // and executed nevertheless
  kProvedNothing,  // refused, held up by CLIENT PAUSE, without a leader …: not counted
};

// Belongs to the loop's thread.
class BreakerWatch {
 public:
  explicit BreakerWatch(Breaker* breaker);  // outlives it
  BreakerWatch(const BreakerWatch&) = delete;
  BreakerWatch& operator=(const BreakerWatch&) = delete;

  // It is watched from its since_ns on, which is not before that of an earlier one, until End, or
  // until it has taken too long. It keeps its address.
  void Begin(WatchedBatch& batch);
  // Nothing if it is not watched.
  void End(WatchedBatch& batch, BatchEnd end, int64_t now_ns);
  // Call this several times a second.
  void Sweep(int64_t now_ns);

 private:
  void Fail(WatchedBatch& batch, runtime::FailureKind kind, int64_t now_ns);
  void EndProbe(WatchedBatch& batch, Breaker::ProbeResult result, int64_t now_ns);

  Breaker* const breaker_;
  // Rings, each closed by its own element: newer of that is the oldest of the level.
  std::array<WatchedBatch, runtime::kPriorityCount> levels_;
  std::array<runtime::BreakerCounts, runtime::kPriorityCount> counts_;  // not yet told
};

}  // namespace kiwi::request
