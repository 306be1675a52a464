// Collects the conditions that the nodes of a cluster report, and derives from them the verdict of
// `kiwi-ctl status`. Only what no node can know, such as that none answers, is judged here.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/health/conditions.h"
#include "ctl/all_nodes.h"
#include "ctl/output.h"

namespace kiwi::ctl {

struct Finding {
  std::string name;
  health::Severity severity = health::Severity::kWarning;
  std::string message;
  std::string remedy;
  int64_t since_unix_ms = 0;            // 0 if unknown.
  std::string shard = {};               // Such as "shard 2". Empty without shards.
  std::vector<std::string> nodes = {};  // The ids of the nodes that report it.
};

// Returns the conditions in a node's reply to RAFT.STATUS, the most severe first.
std::vector<Finding> ConditionsOf(const client::Value& status);

// Not thread-safe.
class Findings {
 public:
  // Adds the conditions of one Raft group. `status` is the reply to RAFT.STATUS of its leader, or
  // of another member if there is none. `members` has the replies of the other nodes, by node id.
  void AddGroup(const std::string& shard, const client::Value& status,
                const std::map<std::string, client::Value>& members);
  // Adds a finding of kiwi-ctl itself. An unavailable one means that the cluster is down.
  void Add(Finding finding);
  // Adds a warning for each option that differs between the nodes of all groups, and should not.
  // Call it once, after the last AddGroup. Nodes that report no options are left out: those of
  // 0.13, and all if the user may not run CONFIG GET.
  void CompareOptions();

  // Returns "down" if some writes cannot commit, "degraded" if any other condition is worse than a
  // warning, and otherwise "healthy".
  const char* verdict() const;
  // Returns 0, kExitDegraded or kExitFailed.
  int exit_code() const;

  // Returns why a member does not serve, or has not applied what was committed when `commits` was
  // first filled. Returns an empty string if another member may be restarted now. `commits` carries
  // state from one call to the next, and starts empty.
  std::string Unsettled(std::map<std::string, int64_t>* commits) const;

  // Formats each finding with its remedy, the most severe first.
  std::string Text(int64_t now_unix_ms) const;
  Json ToJson() const;

 private:
  struct Progress {
    std::string shard;
    std::string node;
    int64_t applied = 0;
    int64_t commit = 0;  // The leader's commit index.
    std::string problem;
  };

  void Merge(Finding finding);
  // Returns text such as "node 2 (kiwi-1) of shard 3", or nothing for the cluster as a whole.
  std::string PlaceOf(const std::string& shard, const std::vector<std::string>& nodes) const;

  std::map<std::pair<std::string, std::string>, std::string> labels_;  // By shard and node id.
  std::vector<Finding> findings_;
  std::vector<Progress> members_;
  std::vector<std::pair<NodeName, client::Value>> options_;  // From each node's RAFT.STATUS.
  std::string outage_;  // The first reason why the cluster is down.
  std::string unseen_;  // Names a member that another one does not see as ready.
};

// Returns true if the node that lists `member` in its reply to RAFT.STATUS is connected to it.
bool IsReachable(const client::Value& member);
// Returns true if the member has missed several of its messages, though it may still be reachable.
bool HasFallenSilent(const client::Value& member);

}  // namespace kiwi::ctl
