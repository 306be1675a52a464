// Creates a cluster and changes its members. No command here loses an acknowledged write.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/forwarder.h"
#include "ctl/recovery/raft_access.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

struct CreateOptions {
  // If set, the bootstrap record is first saved in this file, as one line of text. If the file
  // already exists, its record is reused, so nodes that have lost their disks cannot bootstrap a
  // second cluster.
  std::string record_file;
  // Stop after saving the record. A job can then store the file elsewhere, such as in a ConfigMap,
  // before calling again.
  bool record_only = false;
  // The addresses are divided, in their order, into this many shards of equal size.
  size_t shards = 1;
};

// Bootstraps a cluster of uninitialized nodes, adds the shards that it lacks, and waits until it
// serves. Succeeds if the nodes already form a cluster. It bootstraps only if the nodes of all
// shards are uninitialized. On a terminal, it asks first, unless `yes` is set.
Status CreateCluster(const RaftAccessOptions& options, const CreateOptions& create, bool yes);

// Asks for confirmation, sends RAFT.NODE REPLACE with `args`, and waits until the new member has
// the data. Also waits for the member's promotion to voter, unless the cluster already has enough
// voters. `args` is an id with an optional Raft address, or only an address. If no member has that
// address, the node there is first added under the next free id.
Status ReplaceMember(const ClusterClientOptions& options, const std::vector<std::string>& args,
                     bool yes);

// The Preview functions take the RAFT.STATUS of the node that will get the command, and the
// subcommand's arguments.
Preview PreviewAdd(const Value& status, const std::vector<std::string>& args);
Preview PreviewJoin(const Value& status, const std::vector<std::string>& args);
Preview PreviewPromote(const Value& status, const std::vector<std::string>& args);
Preview PreviewRemove(const Value& status, const std::vector<std::string>& args);

// Returns a name such as "shard 2 of cluster 17 at 10.0.0.1:6379". For a cluster without shards,
// returns the cluster's name.
std::string NameShard(const Value& status);

Subcommand CreateSubcommand();
Subcommand ReplaceSubcommand();
Subcommand AddSubcommand();
Subcommand JoinSubcommand();
Subcommand PromoteSubcommand();
Subcommand RemoveSubcommand();

}  // namespace kiwi::ctl
