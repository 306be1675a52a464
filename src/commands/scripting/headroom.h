// Keeps logged scripts from exhausting the memory of a small container (decision 116).
//
// A script's arguments do not show how much it will store, and the applier may not measure the free
// memory, because all nodes must reach the same result. So the node that admits a script reserves
// as much memory as the script's recent calls have needed. It logs that amount with the call, along
// with its free memory, which is the call's headroom. The headroom limits the call's Lua heap and
// the bytes that it may store.
//
// Other scripts may use up that free memory before the call is applied. To detect this, a
// replicated counter sums up the bytes that scripts have stored beyond their reservations, and each
// call logs the counter's value at its admission. If the counter has since risen by more than a
// quarter of the headroom, the script or transaction is refused with BUSY before it starts. This
// check reads only the log and the counter, so it has the same result on all nodes.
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
