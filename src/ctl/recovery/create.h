// `kiwi-ctl create` and `kiwi-ctl replace`. Neither loses an acknowledged write.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/recovery/raft_access.h"

namespace kiwi::ctl {

// Founds a cluster of blank nodes, and waits until it serves. Returns ok if the nodes form a cluster already.
//
// `record_file` may be empty. Otherwise the founding record goes there first, as one line of text, and a file that exists
// is only delivered again. So nodes that have lost their disks stay blank. With `record_only`, nothing is delivered: a job
// can keep the file elsewhere, such as in a ConfigMap, and then call again without it.
Status CreateGroup(const RaftAccessOptions& options, const std::string& record_file,
                   bool record_only);

// Sends RAFT.NODE REPLACE with `args`, and waits until the member has the data, and votes if it is to.
Status ReplaceMember(const ClusterClientOptions& options, const std::vector<std::string>& args);

}  // namespace kiwi::ctl
