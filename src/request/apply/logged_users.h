// Finds the newest ACL users in entries that a node has not applied, or cannot apply.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "keyspace/records.h"
#include "raft/core/storage.h"

namespace kiwi::request {

// Applies a logged command to `records` if it changes users, and ignores it otherwise.
void ApplyUserChange(const std::vector<std::string>& command, keyspace::Records& records);
// Applies the changes of users in the log from index `next` on. Reads the disk, and returns the
// log's errors.
Status ApplyUserChanges(const raft::LogReader& log, raft::LogIndex next,
                        keyspace::Records& records);

}  // namespace kiwi::request
