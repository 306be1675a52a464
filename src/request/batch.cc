#include "request/batch.h"

namespace kiwi::request {

void Pass::Begin() {
  begin = applied = next;
  attached_reads = small_calls = 0;
  slow = serves_waiters = found_nothing = retry_keys = false;
  encoded.clear();
  removals.clear();
  side.clear();
}

void Pass::Clear() {
  begin = next = applied = attached_reads = small_calls = 0;
  slow = serves_waiters = found_nothing = retry_keys = false;
  ClearBounded(&encoded);
  ClearBounded(&side);
  removals.clear();
  needs_worker = reads_refused = waited = false;
  read_grant = ReadGrant::kNone;
}

void Batch::Reset() {
  requests.Clear();
  pass.Clear();
  wait = {};
  large_args.reset();
  ClearBounded(&outcome.replies);
  outcome.times = {};
}

uint64_t Batch::BeginPass() {
  pass.Begin();
  outcome.deferred.copies_left() = commands::kMaxBytesAtOnce;
  return pass.timer.Restart();
}

}  // namespace kiwi::request
