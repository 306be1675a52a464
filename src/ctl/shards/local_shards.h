// Makes one deployment of the clusters that `kiwi-ctl cluster create --shards` has started.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/shards/deployment_client.h"

namespace kiwi::ctl {

// The file "shards" in the cluster's directory holds the layout, once all shards have their slots.
struct LocalLayout {
  size_t shards = 0;
  size_t nodes = 0;  // Each shard has so many.

  bool operator==(const LocalLayout&) const = default;
};

// Returns nullopt if the directory has no shards, or if their setup was interrupted.
std::optional<LocalLayout> ReadLocalLayout(const std::string& dir);
Status WriteLocalLayout(const std::string& dir, const LocalLayout& layout);

// Returns the path of the file with the raft.secret of all nodes in `dir`, and creates it if `create` is set.
Result<std::string> ProvideLocalSecret(const std::string& dir, bool create);

// Makes the cluster of `deployment` the first shard, and adds a shard for each raft address in `others`. All
// get equal ranges of slots, in their order. It continues where an interrupted call has stopped.
Status JoinLocalShards(DeploymentClient* deployment, const std::vector<std::string>& others);

}  // namespace kiwi::ctl
