// `kiwi-ctl recover` (docs/guides/recover.md, "Disaster recovery"). It makes a plan, asks the
// operator to confirm it, and stores it on the nodes as a job (raft/identity/job.h). A second run
// after an interruption finds that job, and watches it.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "backup/frame.h"
#include "base/status.h"
#include "ctl/recovery/raft_access.h"
#include "ctl/subcommand.h"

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
  bool cancel = false;
  bool yes = false;
  std::string plan;
  backup::Keys keys;
};

// Runs the recovery, and prints its plan and outcome. Returns kUnknownOutcome if the job is stored,
// but makes no progress.
Status Recover(RaftAccessOptions access, const RecoverOptions& options);

Subcommand RecoverSubcommand();

}  // namespace kiwi::ctl
