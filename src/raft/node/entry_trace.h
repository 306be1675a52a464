#pragma once

#include <string_view>

#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Logs `what` happened to the entry, once for each of its traced requests.
void LogTraced(const Entry& entry, std::string_view what);
// Log the start and the end of an entry's apply. The client's node logs only the start, because the
// reply may be sent before the end.
void LogApplying(const Envelope& envelope, LogIndex index, NodeId self);
void LogApplied(const Envelope& envelope, LogIndex index, NodeId self);

}  // namespace kiwi::raft
