// Moves damaged files aside, so that a node can start without them. The files go to
// quarantine/<number>/ in the data directory. At most two such folders are kept.
//
// The DataLabel records each step of a member's repair, so a crash at any moment is harmless:
//
//   after              label                     meaning
//   BeginRepair        quarantining, repairing   the files are being moved
//   FinishQuarantine   beginning, repairing      an empty log and state are being created
//   startup            complete, repairing       the node waits for a snapshot, and does not vote
//   catching up        complete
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
  Status error;                 // Names the damaged file.
  bool in_log = true;           // False if the checkpoint is damaged.
  raft::Membership membership;  // The newest membership that this node knows.
};

// Starts to quarantine a member's data, and returns true; the caller must then reopen the
// directory. Returns false, and changes nothing, if no peer can repair the damage.
Result<bool> BeginRepair(const DataPlace& place, const Damage& damage);

// Returns `membership` without its voter and learner lists. A node with such a membership waits for
// a snapshot.
raft::Membership WithoutRoles(const raft::Membership& membership);

// Creates the next quarantine folder, saves `reason` in it, and stores the label with the phase
// kQuarantining.
Status BeginQuarantine(const DataPlace& place, std::string_view reason, DataLabel* label);
// Moves the log and all state directories into the newest quarantine folder. None of them may be
// open.
Status MoveToQuarantine(const DataPlace& place);
// If the label's phase is kQuarantining, calls MoveToQuarantine and advances the phase to
// kBeginning.
Status FinishQuarantine(const DataPlace& place, DataLabel* label);

// Returns the quarantine folder with the data that the node had before its current repair began.
std::string OldestQuarantine(const std::string& dir);

// Reads every file in the folder, and returns kCorruption if one of them is unreadable.
Status FindUnreadableFile(const std::string& folder);

}  // namespace kiwi::datadir
