// Entries that a single node writes to its log itself, before any client has written.
#pragma once

#include "base/status.h"
#include "raft/core/storage.h"

namespace kiwi::membership {

// Returns ok if the log contains only such entries. kInvalidArgument: there are other entries, or
// there were some before the last checkpoint. Stops reading at the first entry of a client.
Status CheckOnlyOwnStart(const raft::LogReader& log);

}  // namespace kiwi::membership
