// Answers SENTINEL from a description of the cluster, for the data port and for the Sentinel port.
#pragma once

#include "commands/core/cluster_state.h"
#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Writes one reply. `args` must name a subcommand of SENTINEL and have its arity. The other nodes
// are listed as Sentinels at their client port plus `port_offset`.
void AnswerSentinel(Args args, const ClusterState& cluster, int port_offset,
                    resp::ReplyWriter& reply);

}  // namespace kiwi::commands
