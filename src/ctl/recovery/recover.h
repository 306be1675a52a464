// `kiwi-ctl recover` (docs/operations.md, "Disaster recovery"). It makes a plan, asks the operator
// to confirm it, and runs the procedure of raft/identity/recovery.h for each shard that needs it.
// It keeps no state, so a second run after an interruption simply plans again.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "backup/frame.h"
#include "base/status.h"
#include "ctl/recovery/survey.h"

namespace kiwi::ctl {

// The command-line flags of `kiwi-ctl recover`. A numeric field is 0 if its flag was not given.
struct RecoverOptions {
  uint32_t shard = 0;
  std::vector<uint32_t> lost;
  std::vector<std::string> from;
  std::string until_index;
  std::string until_time;
  bool keep_ttl = false;
  uint64_t from_node = 0;
  bool empty = false;
  std::string password_file;
  uint64_t generation = 0;
  bool waive = false;
  bool yes = false;
  std::string plan;
  backup::Keys keys;
};

// Runs the recovery, and prints its plan and outcome. Returns kUnknownOutcome if the recovered
// cluster (the new generation) has started, but does not serve in time.
Status Recover(RaftAccessOptions access, const RecoverOptions& options);

}  // namespace kiwi::ctl
