// Ends a generation of a group, and founds the next. This is the only procedure that may lose
// acknowledged writes.
//
// 1. Plan. The operator sees the losses, and consents.
// 2. Bar every disk that answers, so that it acknowledges nothing more in the old generation.
// 3. Plan again, now that the logs are frozen. Stop if more would be lost.
// 4. Deliver the founding record to the donor, which passes it on.
//
// After an interruption the procedure starts over, with a later generation. No disk gives up its
// data before the donor has begun the generation.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "identity/protocol.h"
#include "identity/view.h"

namespace kiwi::identity {

enum class Source : uint8_t {
  kSurvivors,  // The best log that remains, or the checkpoint of a damaged disk.
  kFile,       // A file that the caller stages at the donor.
  kNothing,
};

struct RecoveryRequest {
  // The group, with the newest generation and members known from elsewhere, such as a backup or the
  // directory of shards. With cluster id 0, all nodes must belong to one group.
  raft::Membership group;
  Source source = Source::kSurvivors;
  raft::NodeId donor = raft::kNoNode;  // The survivor that the operator has chosen, if any.
  // Unix time in seconds. If two recoveries are unaware of each other, the later one wins, because its operator has
  // agreed to lose the nodes of the earlier one.
  uint32_t time_s = 0;
};

struct RecoveryPlan {
  // The newest generation that any node knows. If it is later than the donor's, its writes are
  // lost.
  uint64_t ended = 0;
  // The founding record. Its first seat is the donor's. Absent members stay as learners without a disk, so that the
  // group keeps contacting their addresses: it bars old disks there, and admits blank ones.
  Ticket record;
  std::vector<Surveyed> founders;  // In the order of the seats.
  // Members that do not answer, or whose address a foreign node has. They may still be serving, and
  // must be stopped. If no node knows the members, these are the silent addresses, with id 0.
  std::vector<raft::Member> absent;
  // With kSurvivors: writes that only these members have stored are lost. Sorted.
  std::vector<raft::NodeId> lost_with;
};

// Surveys the addresses, and then, repeatedly, all members and listed peers that the answering nodes name. A
// node of another group counts as one that does not answer.
std::vector<Surveyed> SurveyGroup(Nodes& nodes, std::vector<Address> addresses,
                                  const raft::Membership& group);
// Returns true if a majority of the newest generation is intact and can elect a leader, and no
// member has diverged.
bool CanGoOn(std::span<const Surveyed> nodes, const raft::Membership& group);
// Returns kInvalidArgument if no node can be the donor.
Result<RecoveryPlan> PlanRecovery(const RecoveryRequest& request, std::span<const Surveyed> nodes,
                                  Entropy entropy);
// Performs steps 2 to 4. `prepare` gets the final plan while the old disks are frozen. It adds the
// record's commands; with kFile it also stages the file at the first founder, and sets its name.
// Returns that plan, or kBusy if it would lose more than `confirmed`.
Result<RecoveryPlan> Recover(Nodes& nodes, const RecoveryRequest& request,
                             const RecoveryPlan& confirmed, Entropy entropy,
                             FunctionRef<Status(RecoveryPlan&)> prepare);

}  // namespace kiwi::identity
