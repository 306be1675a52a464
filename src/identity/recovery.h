// Ends a generation of a group, and founds the next. This is the only procedure that may lose acknowledged writes.
//
// 1. Plan. The operator sees the losses, and consents.
// 2. Bar every disk that answers, so that the old generation acknowledges nothing more there.
// 3. Plan again, now that the logs stand still. Stop if more would be lost.
// 4. Deliver the founding record, to the donor, which passes it on.
//
// After an interruption the procedure begins again, with a later generation. No disk has given up its data before the
// donor has begun the generation.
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
  // The group, with the newest generation and members that are known from elsewhere, such as a backup or the
  // directory of shards. With cluster id 0, the nodes must all belong to one group.
  raft::Membership group;
  Source source = Source::kSurvivors;
  raft::NodeId donor = raft::kNoNode;  // The survivor that the operator has chosen, if any.
  // Seconds since 1970. Of two recoveries that know nothing of each other, the later one prevails: its plan has listed
  // the other's nodes as lost.
  uint32_t time_s = 0;
};

struct RecoveryPlan {
  // The newest generation that anybody knows of. If it is later than the donor's, its writes are lost.
  uint64_t ended = 0;
  // Its first seat is the donor's. Absent members stay as learners without a disk, so that the group keeps calling
  // their addresses: it bars old disks there, and admits blank ones.
  Ticket record;
  std::vector<Surveyed> founders;  // In the order of the seats.
  // These members do not answer, or a stranger answers for them. They may still serve, and must be stopped. If
  // nobody knows the members, these are the silent addresses, with id 0.
  std::vector<raft::Member> absent;
  // With kSurvivors, the writes that only these members have stored are lost. Ascending.
  std::vector<raft::NodeId> lost_with;
};

// Surveys the addresses, and then those of all members and listed peers that the answers of the group name. A
// node of another group counts as one that does not answer.
std::vector<Surveyed> SurveyGroup(Nodes& nodes, std::vector<Address> addresses,
                                  const raft::Membership& group);
// Returns true if a majority of the newest generation is intact and can go on, and no member has diverged.
bool CanGoOn(std::span<const Surveyed> nodes, const raft::Membership& group);
// Returns kInvalidArgument if no node can be the donor.
Result<RecoveryPlan> PlanRecovery(const RecoveryRequest& request, std::span<const Surveyed> nodes,
                                  Entropy entropy);
// Takes the steps 2 to 4. `prepare` gets the final plan while the old disks stand still. It adds the record's commands,
// and with kFile it stages the file at the first founder and sets its name. Returns that plan, or kBusy if the nodes have
// changed for the worse since `confirmed`.
Result<RecoveryPlan> Recover(Nodes& nodes, const RecoveryRequest& request,
                             const RecoveryPlan& confirmed, Entropy entropy,
                             FunctionRef<Status(RecoveryPlan&)> prepare);

}  // namespace kiwi::identity
