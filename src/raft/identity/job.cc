#include "raft/identity/job.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "raft/identity/admission.h"

namespace kiwi::identity {
namespace {

Status WaitsFor(std::string what) { return {StatusCode::kBusy, std::move(what)}; }

Status WaitsForAnswer(const Surveyed& node) {
  return WaitsFor(node.address.ToString() + " does not answer (" + node.error + ")");
}

// Returns kFailedPrecondition if another recovery has superseded the part.
Result<std::vector<Surveyed>> SurveyPart(Nodes& nodes, const JobPart& part) {
  std::vector<Surveyed> surveyed = Survey(nodes, part.nodes);
  for (const Surveyed& node : surveyed) {
    if (!node.view || !IsSuperseded(part, *node.view)) continue;
    return Status(StatusCode::kFailedPrecondition,
                  node.address.ToString() + " belongs to another recovery or cluster by now");
  }
  return surveyed;
}

Status RequireAnswers(std::span<const Surveyed> nodes) {
  const auto silent = std::ranges::find_if(nodes, [](const Surveyed& node) { return !node.view; });
  return silent == nodes.end() ? Status() : WaitsForAnswer(*silent);
}

// Fences the shards of the later parts, but none unless all their nodes answer.
Status FenceLaterParts(Nodes& nodes, const Job& job) {
  std::vector<std::pair<Address, const JobPart*>> unfenced;
  for (const JobPart& part : std::span(job.parts).subspan(1)) {
    KIWI_ASSIGN_OR_RETURN(std::vector<Surveyed> surveyed, SurveyPart(nodes, part));
    KIWI_RETURN_IF_ERROR(RequireAnswers(surveyed));
    for (const Address& address : FencingOrder(surveyed)) unfenced.emplace_back(address, &part);
  }
  for (const auto& [address, part] : unfenced)
    KIWI_RETURN_IF_ERROR(
        nodes.Ask(address, kFence, part->fence).status().WithContext(address.ToString()));
  return {};
}

// After a power cut, a later generation of the first shard will do, because that shard recovers
// again if the power fails again (AwaitsFirstShard).
Status AwaitFirstPart(Nodes& nodes, const Job& job) {
  const JobPart& first = job.parts.front();
  KIWI_ASSIGN_OR_RETURN(const std::vector<Surveyed> surveyed,
                        IsPowerCutJob(job) ? Survey(nodes, first.nodes) : SurveyPart(nodes, first));
  const auto leads = [&first](const Surveyed& node) {
    return node.view && SameShard(node.view->membership, first.fence.successor) &&
           node.view->membership.generation >= first.generation() && IsInService(*node.view) &&
           node.view->leader == node.view->self.id;
  };
  if (std::ranges::any_of(surveyed, leads)) return {};
  KIWI_RETURN_IF_ERROR(RequireAnswers(surveyed));
  return WaitsFor("shard " + std::to_string(first.fence.successor.shard) + " goes first");
}

// Sends the record to the donor, and once a node has the generation's data, to the others.
Status PassRecordOn(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record) {
  const auto source = std::ranges::find_if(surveyed, [&record](const Surveyed& node) {
    return node.view && HasTaken(*node.view, record) && node.view->disk == Disk::kIntact;
  });
  if (source == surveyed.end()) {
    Status delivered = Deliver(nodes, surveyed, record);
    if (delivered.code() == StatusCode::kInvalidArgument)
      return {StatusCode::kFailedPrecondition, std::string(delivered.message())};
    KIWI_RETURN_IF_ERROR(delivered);
    return WaitsFor(record.reservations.front().address.ToString() + " loads the data");
  }
  Status missing;
  for (const Surveyed& node : surveyed) {
    const raft::Member* const reserved =
        FindMember(record.membership, node.view ? AddressOf(node.view->self) : node.address);
    const raft::Member* const now =
        reserved != nullptr ? source->view->membership.Find(reserved->id) : nullptr;
    if (now == nullptr || now->disk_id != reserved->disk_id) continue;  // It has been replaced.
    if (!node.view) {
      missing = WaitsForAnswer(node);
    } else if (!HasTaken(*node.view, record) && CheckToken(*node.view, record).ok() &&
               reserved->id != record.donor) {
      const Status taken = nodes.Ask(node.address, kAdopt, record).status();
      if (!taken.ok()) missing = taken.WithContext(node.address.ToString());
    }
  }
  return missing;
}

// Returns true if the nodes belong to one generation, and each of its voters answers at its stored
// address with its own disk, which has lost at most unsynced writes. A disk may still await its
// data, because the power can fail again during a recovery.
bool VotersAreIntact(std::span<const Surveyed> nodes) {
  const auto rank = [](const raft::Membership& m) {
    return std::tuple(!m.voters.empty(), m.index);
  };
  const raft::Membership* group = nullptr;
  for (const Surveyed& node : nodes) {
    if (!node.view || node.view->uninitialized()) continue;
    const raft::Membership& known = node.view->membership;
    if (group != nullptr && group->generation != known.generation) return false;
    if (group == nullptr || rank(known) > rank(*group)) group = &known;
  }
  if (group == nullptr || group->voters.empty()) return false;
  const auto is_intact = [&](raft::NodeId id) {
    const raft::Member* const member = group->Find(id);
    return member != nullptr && std::ranges::any_of(nodes, [member](const Surveyed& node) {
             return node.view && AddressOf(node.view->self) == AddressOf(*member) &&
                    node.view->self.disk_id == member->disk_id && !node.view->removed &&
                    (node.view->disk == Disk::kIntact || node.view->disk == Disk::kEmpty) &&
                    (!node.view->maybe_short || node.view->lost_unsynced);
           });
  };
  return std::ranges::all_of(group->voters, is_intact) &&
         std::ranges::all_of(group->voters_outgoing, is_intact);
}

// Checks the final plan of an automatic job. RecoveryPlan::lost_with cannot show later damage,
// because it already lists every node that has crashed.
Status CheckOnlyUnsyncedLost(const RecoveryPlan& plan) {
  const NodeView& donor = *plan.initial_members.front().view;
  if (VotersAreIntact(plan.initial_members) && donor.disk == Disk::kIntact &&
      donor.membership.generation == plan.ended)
    return {};
  return {StatusCode::kFailedPrecondition, "a voter may have lost more than unsynced writes"};
}

}  // namespace

std::optional<size_t> Job::PartOf(const Address& address) const {
  for (size_t index = 0; index < parts.size(); ++index) {
    if (std::ranges::count(parts[index].nodes, address) != 0) return index;
  }
  return std::nullopt;
}

JobPart MakePart(const RecoveryRequest& request, const RecoveryPlan& plan) {
  JobPart part = {.request = request,
                  .fence = {plan.record.membership, plan.ended},
                  .lost_with = plan.lost_with};
  for (const Surveyed& node : plan.initial_members) part.nodes.push_back(node.address);
  return part;
}

bool IsInService(const NodeView& node) {
  return node.disk == Disk::kIntact && !node.fenced() && !node.diverged && !node.record &&
         node.leader != raft::kNoNode;
}

bool HasBegun(const JobPart& part, const NodeView& node) {
  return SameShard(node.membership, part.fence.successor) &&
         node.membership.generation == part.generation();
}

bool IsSuperseded(const JobPart& part, const NodeView& node) {
  return node.membership.cluster_id != 0 &&
         (!SameShard(node.membership, part.fence.successor) || part.fence.IsStaleFor(node) ||
          NewestKnown(node).generation > part.generation());
}

Result<bool> ShouldStore(const NodeView& self, const Job* held, const Job& offered) {
  const auto part_of = [&self](const Job& job) -> const JobPart* {
    const std::optional<size_t> index = job.PartOf(AddressOf(self.self));
    return index ? &job.parts[*index] : nullptr;
  };
  const JobPart* const part = part_of(offered);
  if (part == nullptr) return Status(StatusCode::kInvalidArgument, "the node has another address");
  const JobPart* const own = held != nullptr ? part_of(*held) : nullptr;
  if (IsSuperseded(*part, self) || (own != nullptr && own->generation() > part->generation()))
    return Status(StatusCode::kInvalidArgument,
                  "another recovery has ended the generation of this plan");
  return !HasBegun(*part, self) && (own == nullptr || own->generation() < part->generation() ||
                                    held->revision < offered.revision);
}

bool IsOver(const NodeView& self, const Job& job, bool part_finished) {
  const std::optional<size_t> index = job.PartOf(AddressOf(self.self));
  if (!index || IsSuperseded(job.parts[*index], self)) return true;
  const JobPart& part = job.parts[*index];
  // After a crash or damage in the new generation, the node may never get a leader. Its job would
  // then hide the advice to recover, and prevent an automatic recovery.
  return HasBegun(part, self) && (IsInService(self) || self.maybe_short) &&
         (part_finished || part.nodes.front() != AddressOf(self.self));
}

Status SpreadJob(Nodes& nodes, const Job& job) {
  Status first_error;
  for (const JobPart& part : job.parts) {
    for (const Address& address : part.nodes) {
      const Status stored = nodes.Ask(address, kStoreJob, job).status();
      if (stored.ok()) continue;
      if (first_error.ok()) first_error = stored.WithContext(address.ToString());
      if (address == part.nodes.front()) break;
    }
  }
  if (first_error.code() != StatusCode::kInvalidArgument) return first_error;
  return {StatusCode::kFailedPrecondition, std::string(first_error.message())};
}

Status AdvancePart(Nodes& nodes, const Job& job, size_t index, const JoinToken* record,
                   Entropy entropy, FunctionRef<Status(RecoveryPlan&)> prepare) {
  KIWI_DCHECK(index < job.parts.size(), "no such part");
  const JobPart& part = job.parts[index];
  KIWI_ASSIGN_OR_RETURN(std::vector<Surveyed> surveyed, SurveyPart(nodes, part));
  if (record != nullptr) return PassRecordOn(nodes, surveyed, *record);
  // A runner that has lost its record must not make a second one.
  if (std::ranges::any_of(surveyed,
                          [&](const auto& n) { return n.view && HasBegun(part, *n.view); }))
    return {};
  KIWI_RETURN_IF_ERROR(RequireAnswers(surveyed));
  KIWI_RETURN_IF_ERROR(index == 0 ? FenceLaterParts(nodes, job) : AwaitFirstPart(nodes, job));
  const RecoveryPlan agreed = {.ended = part.fence.ended,
                               .record = {.membership = part.fence.successor},
                               .initial_members = std::move(surveyed),
                               .lost_with = part.lost_with};
  const auto check_and_prepare = [&](RecoveryPlan& frozen) -> Status {
    if (IsPowerCutJob(job)) KIWI_RETURN_IF_ERROR(CheckOnlyUnsyncedLost(frozen));
    return prepare(frozen);
  };
  KIWI_ASSIGN_OR_RETURN(const RecoveryPlan plan,
                        Recover(nodes, part.request, agreed, entropy, check_and_prepare));
  return WaitsFor(plan.record.reservations.front().address.ToString() + " loads the data");
}

bool MayRecoverAutomatically(std::span<const Surveyed> nodes) {
  bool crashed = false;
  for (const Surveyed& node : nodes) {
    if (!node.view || node.view->uninitialized()) continue;
    const NodeView& view = *node.view;
    // A learner never forgets its last leader.
    const bool led = view.leader != raft::kNoNode &&
                     !std::ranges::binary_search(view.membership.learners, view.self.id);
    if (led || view.fenced_by != 0 || view.diverged || view.distrusted) return false;
    // The node has heard of a newer membership, whose voters may be unknown to all that answer.
    const auto knows_more = [&view](const Surveyed& other) {
      return other.view && other.view->membership.index > view.membership.index;
    };
    if (view.caller && !view.orphaned() && std::ranges::none_of(nodes, knows_more)) return false;
    crashed = crashed || view.lost_unsynced;
  }
  return crashed && !CanContinue(nodes, {}) && VotersAreIntact(nodes);
}

bool AwaitsFirstShard(Nodes& nodes, std::span<const Surveyed> surveyed, uint64_t listed) {
  const auto may_change = [](const Surveyed& node) {
    return node.view && !node.view->uninitialized() && !node.view->fenced();
  };
  if (std::ranges::any_of(surveyed, may_change) || !VotersAreIntact(surveyed)) return false;
  return std::ranges::any_of(surveyed, [&](const Surveyed& node) {
    // If the directory lists a later generation, these disks are an older copy.
    if (!node.view || node.view->membership.generation < listed) return false;
    const Result<JobStatus> status = nodes.Ask(node.address, kReadJob);
    if (!status.ok() || !status->job || status->blocked || !IsPowerCutJob(*status->job))
      return false;
    return std::ranges::any_of(status->job->parts, [&node](const JobPart& part) {
      return part.nodes.front() == AddressOf(node.view->self) &&
             part.generation() == node.view->fenced_by;
    });
  });
}

bool HoldsJob(Nodes& nodes, std::span<const Surveyed> surveyed) {
  return std::ranges::any_of(surveyed, [&nodes](const Surveyed& node) {
    if (!node.view) return false;
    const Result<JobStatus> status = nodes.Ask(node.address, kReadJob);
    return status.ok() && status->job && !status->blocked;
  });
}

bool PlansAutomatically(const NodeView& self) {
  const std::vector<raft::NodeId>& voters = self.membership.voters;
  return voters.empty() ? self.disk == Disk::kEmpty : voters.front() == self.self.id;
}

}  // namespace kiwi::identity
