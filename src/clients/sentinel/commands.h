// Answers the SENTINEL command from a ClusterState. Used by both the data port and the Sentinel
// port.
#pragma once

#include "commands/core/cluster_state.h"
#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Writes the reply to one SENTINEL command. `args` must name a valid subcommand and have the right
// number of arguments. The other nodes are listed as Sentinels, each at its client port plus
// `port_offset`.
void AnswerSentinel(Args args, const ClusterState& cluster, int port_offset,
                    resp::ReplyWriter& reply);

}  // namespace kiwi::commands
