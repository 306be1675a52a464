// Moves damaged data aside, so that a node can start without them (docs/decisions/049). The files go
// to quarantine/<number>/ in the data directory, which keeps at most two such folders.
//
// The label records each step of a member's repair, so a crash at any moment does no harm:
//
//   BeginRepair        quarantining, repairing   the files are being moved
//   FinishQuarantine   beginning, repairing      an empty log and state are being created
//   the start          complete, repairing       the node waits for a leader's snapshot, and does not vote
//   caught up          complete
//
// The caller must hold the directory's lock.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"
#include "datadir/data_label.h"
#include "raft/core/types.h"

namespace kiwi::datadir {

inline constexpr char kQuarantineDir[] = "quarantine";

struct Damage {
  Status error;                 // It names the damaged file.
  bool in_log = true;           // Otherwise the checkpoint is damaged.
  raft::Membership membership;  // This is the newest one that is known.
};

// Returns true if a member has given up its data, which can then be opened again. Returns false, and changes nothing,
// if no peer can repair the damage.
Result<bool> BeginRepair(const DataPlace& place, const Damage& damage);

// Returns the members without their roles. A node with this membership waits for a snapshot.
raft::Membership WithoutRoles(const raft::Membership& membership);

// Creates the next folder of the quarantine, and stores the label's phase. `reason` is kept beside the files.
Status BeginQuarantine(const DataPlace& place, std::string_view reason, DataLabel* label);
// Moves the log and all states into that folder. Nobody may use them.
Status MoveToQuarantine(const DataPlace& place);
// Moves the files if the label asks for it. Nobody may use them.
Status FinishQuarantine(const DataPlace& place, DataLabel* label);

// Returns the folder with what the node had before its present repair.
std::string OldestQuarantine(const std::string& dir);

// Reads all files in the folder. Returns kCorruption if the disk cannot return one of them.
Status FindUnreadableFile(const std::string& folder);

}  // namespace kiwi::datadir
