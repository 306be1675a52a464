// Commits, finds and watches the recovery job that the nodes carry out (raft/identity/job.h).
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/status.h"
#include "raft/identity/job.h"

namespace kiwi::ctl {

// Returns the status of each node, in the same order. It is empty if the node does not answer.
std::vector<identity::JobStatus> ReadJobs(identity::Nodes& nodes,
                                          std::span<const identity::Surveyed> surveyed);
// Returns the newest job that one of `surveyed` holds. Its addresses are those at which the nodes
// were surveyed.
std::optional<identity::Job> FindJob(identity::Nodes& nodes,
                                     std::span<const identity::Surveyed> surveyed);
// Returns true if each of the job's shards has a node that has begun the new generation.
bool HasBegunEverywhere(identity::Nodes& nodes, const identity::Job& job);

// The state of a job that has not ended.
struct Obstacle {
  size_t part = 0;
  std::string text;
  bool blocked = false;  // The job cannot continue without kiwi-ctl.
  bool silent = false;   // The text names a node that does not answer.
};

// Stores the job on the runner of the part at `index`. That is the first part for a new job, and
// the changed part for a revision. `members` are the nodes of all parts, as surveyed. Returns
// kUnknownOutcome if the job may have been stored.
Status CommitJob(identity::Nodes& nodes, std::span<const identity::Surveyed> members,
                 identity::Job job, size_t index);

struct WatchOptions {
  // How long the job may show no progress. A node does not answer while it loads its data, so the
  // wait is extended by the time that the largest shard may need for that.
  int64_t timeout_ms = 0;
  // Called after each look at an unfinished job. May revise the job. An error ends the watch.
  std::function<Status(const Obstacle&)> on_obstacle = [](const Obstacle&) { return Status(); };
};

// Shows the job's progress until all its nodes serve in their new generations, and have dropped
// it. Returns kUnknownOutcome if it makes no progress; the nodes then still continue it.
Status WatchJob(identity::Nodes& nodes, const identity::Job& job, const WatchOptions& options);

}  // namespace kiwi::ctl
