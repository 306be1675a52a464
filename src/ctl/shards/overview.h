// `kiwi-ctl status` for all shards of a cluster.
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// An Overview is a plain value.
class Overview {
 public:
  // Asks all shards at once. A shard that does not answer delays this by a few seconds, and becomes a fault.
  static Overview Collect(Topology topology, const ClusterClientOptions& options, Clock* clock);

  std::string Text() const;
  std::string Json() const;
  // Returns a sentence for each reason why some writes cannot commit.
  std::vector<std::string> Faults() const;

 private:
  struct Report {
    Value raft;                     // This is RAFT.STATUS, or empty if no node has answered.
    std::string fault;              // It says why the shard cannot commit writes.
    std::vector<Value> migrations;  // These exports are running.
  };

  static Report Ask(const ClusterClientOptions& shard, const std::string& cluster_id, Clock* clock);
  // Returns the entry of SHARD HEALTH for a node, or an empty value.
  Value HealthOf(const Shard& shard, const ShardNode& node) const;
  std::string ShardTable() const;
  std::string NodeTable() const;
  std::string Activities() const;

  Topology topology_;
  std::vector<Report> reports_;  // There is one for each shard of the topology, in its order.
  Value health_;
  std::string health_error_;  // It says why the scores are missing.
};

}  // namespace kiwi::ctl
