// `kiwi-ctl ok-to-stop`, which asks the leader whether the quorum survives the stop of some
// members.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// Succeeds if the members `ids` may stop together. Without ids, it asks about the only node of
// `options`. While the answer is no or no leader answers, it asks again for `wait_ms`, or forever
// if that is nullopt. Returns kInvalidArgument at once for an unknown id, a refused login, or a
// cluster that is too small to spare a voter.
Status OkToStop(const ClusterClientOptions& options, const std::vector<std::string>& ids,
                std::optional<int64_t> wait_ms);

Subcommand OkToStopSubcommand();

}  // namespace kiwi::ctl
