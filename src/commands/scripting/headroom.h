// Keeps logged scripts within the free memory of a small container (decision 116).
//
// A script's arguments do not show how much it will store. Admission reserves as much as its recent
// calls took, and logs how much memory was free besides. The applier validates that figure, as in
// optimistic concurrency control: a replicated counter sums up what scripts have stored beyond
// their reservations, and a script or transaction does not start if the counter has risen too far
// since its admission. The applier reads only the log and the counter, so all nodes decide alike.
#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/metadata.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {

inline constexpr std::string_view kHeadroomUsedUp =
    "BUSY The command was not run, because scripts just before it stored much more than expected";

// The admitting node's view of its memory, in bytes.
struct Headroom {
  uint64_t free = 0;
  uint64_t reserved = 0;  // For this call's growth beyond its arguments.
  uint64_t overruns = 0;  // The replicated counter.

  // `program` is null if it is not known yet. Thread-safe.
  static Headroom Measure(const keyspace::Metadata& metadata,
                          const keyspace::StoredProgram* program);

  // Returns how much to reserve for scripts whose recent calls took `bytes`. The result fits into
  // the free memory, so a script's past never keeps it from running. Thread-safe.
  static uint64_t ReservationFor(uint64_t bytes);

  // Returns the limit for the call's Lua heap, and for its growth beyond its arguments.
  uint64_t Allowance() const;
  // Returns true if the call must not start. Only the applier may call this and Settle.
  bool IsUsedUp(const keyspace::Metadata& metadata) const;
  // Records that the call has stored `bytes` beyond its arguments.
  void Settle(uint64_t bytes, keyspace::Metadata& metadata) const;
};

}  // namespace kiwi::commands
