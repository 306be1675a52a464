// `kiwi-ctl top` shows the cluster's report of RAFT.TOP (monitoring/top).
#pragma once

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// On a terminal, redraws the report every second, and returns only after an error. Otherwise, and
// with --json, prints it once all keys are scanned or the client's timeout has passed.
Status ShowTop(const ClusterClientOptions& options, Clock* clock);

Subcommand TopSubcommand();

}  // namespace kiwi::ctl
