// Changes the directory, or this shard's copy of it, through the log. The functions wait, and return kBusy if a
// later attempt may succeed.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "shard/core/directory_change.h"
#include "shard/node/waiter.h"

namespace kiwi::shard {

// Returns once this node has applied the internal command.
Status LogCommand(Waiter& waiter, std::vector<std::string> command);
// Returns once this node has applied the change. It passes on the errors of ApplyDirectoryChange.
Status LogChange(Waiter& waiter, const DirectoryChange& change);
// Returns once a majority has all that this leader has applied on its disks.
Status SyncChanges(Waiter& waiter);
// Calls LogChange and SyncChanges.
Status LogChangeDurably(Waiter& waiter, const DirectoryChange& change);

}  // namespace kiwi::shard
