#include "raft/identity/recovery.h"

#include <algorithm>
#include <set>
#include <tuple>

#include "base/check.h"
#include "raft/core/confchange.h"
#include "raft/identity/admission.h"

namespace kiwi::identity {
namespace {

Status Impossible(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

bool Belongs(const NodeView& node, const raft::Membership& group) {
  return group.cluster_id == 0 || node.membership.cluster_id == 0 ||
         SameShard(node.membership, group);
}

bool HasData(const NodeView& node) { return node.disk == Disk::kIntact || node.last_index != 0; }

// Returns true if the node cannot send a snapshot without first committing an entry. That happens
// if its state is distrusted, or if a poison record keeps it from applying the entries that precede
// its new generation.
bool CannotShare(const NodeView& node) {
  return node.distrusted || (node.record && node.applied_index < node.membership.index);
}

// Returns a sort key that is highest for the best donor. Within a generation, logs compare as in a
// Raft election.
auto Rank(const NodeView& node) {
  return std::tuple(HasData(node), node.membership.generation, !node.forked, !node.distrusted,
                    node.last_term, node.last_index, !node.self.standby, node.applied_index,
                    node.disk == Disk::kIntact);
}

// Returns the nodes that take part in the recovery. The first one is the donor, whose data are
// kept.
Result<std::vector<Surveyed>> ChooseInitialMembers(const RecoveryRequest& request,
                                                   std::span<const Surveyed> nodes,
                                                   const raft::Membership& group) {
  std::vector<Surveyed> initial_members;
  std::set<std::pair<Address, uint64_t>> seen;  // A node may have been surveyed under two names.
  for (const Surveyed& node : nodes) {
    if (node.view && Belongs(*node.view, group) &&
        seen.emplace(AddressOf(node.view->self), node.view->self.disk_id).second) {
      initial_members.push_back(node);
    }
  }
  const auto silent = std::ranges::find_if(nodes, [](const Surveyed& node) { return !node.view; });
  const std::string why =
      silent == nodes.end() ? "" : " (" + silent->address.ToString() + ": " + silent->error + ")";
  if (initial_members.empty()) return Impossible("no node of the cluster answers" + why);
  // If no node knows the old cluster id, all nodes must answer, because an unresponsive node could
  // never be fenced later.
  if (group.cluster_id == 0 && silent != nodes.end())
    return Impossible("no node knows the cluster: start the others, or name a backup" + why);
  const auto chosen = [&request](const NodeView& node) {
    if (!request.staged.empty()) return node.staged == request.staged;
    return HasData(node) && node.self.id == request.donor;
  };
  std::ranges::sort(initial_members, [&](const Surveyed& a, const Surveyed& b) {
    return std::tuple(chosen(*a.view), Rank(*a.view), AddressOf(b.view->self)) >
           std::tuple(chosen(*b.view), Rank(*b.view), AddressOf(a.view->self));
  });
  const NodeView& donor = *initial_members.front().view;
  if (!request.staged.empty() && !chosen(donor)) return Impossible("the staged file is gone");
  if (request.donor != raft::kNoNode && !chosen(donor))
    return Impossible("node " + std::to_string(request.donor) + " does not answer, or has no data");
  if (request.source == Source::kSurvivors && !HasData(donor))
    return Impossible(
        "no node that answers has data: name a backup, an archive, or a checkpoint in a node's "
        "quarantine folder, or start empty");
  if (request.source == Source::kSurvivors && donor.peers.cache && request.donor == raft::kNoNode)
    return Impossible(
        "the survivors of a cache may hold deleted values: use --empty, or accept the keys of one "
        "with --from-node");
  return initial_members;
}

// Adds each initial member to record->reservations. Each gets the id of the old member at its
// address, except that a donor with an intact disk keeps its own id.
void AssignReservations(std::span<const Surveyed> initial_members, const raft::Membership& group,
                        Entropy entropy, JoinToken* record) {
  for (const Surveyed& initial_member : initial_members) {
    const NodeView& node = *initial_member.view;
    const raft::Member* known = FindMember(group, AddressOf(node.self));
    if (known == nullptr) known = FindMember(group, initial_member.address);
    raft::NodeId id = known != nullptr ? known->id : node.self.id;
    const auto holds_id = [&](const Surveyed& other) {
      return &other != &initial_member && known == nullptr && other.view &&
             group.Find(id) != nullptr && AddressOf(*group.Find(id)) == AddressOf(other.view->self);
    };
    if (record->membership.Find(id) != nullptr || std::ranges::any_of(initial_members, holds_id))
      id = record->membership.last_id + 1;
    if (&initial_member == &initial_members.front() && node.disk == Disk::kIntact)
      id = node.self.id;
    AddReservation(node, id, entropy, record);
  }
}

// Returns the members whose acknowledged writes the donor may lack.
std::vector<raft::NodeId> LostWith(const RecoveryPlan& plan, const raft::Membership& group) {
  const NodeView& donor = *plan.initial_members.front().view;
  std::vector<raft::NodeId> lost;
  for (const raft::Member& member : group.members) {
    const auto covered = [&](const Surveyed& initial_member) {
      const NodeView& node = *initial_member.view;
      return node.self.disk_id == member.disk_id && node.disk == Disk::kIntact &&
             node.membership.generation == group.generation && !node.maybe_short &&
             donor.membership.generation == group.generation && !node.forked && !donor.forked &&
             (&node == &donor || (!node.diverged && !donor.diverged &&
                                  std::tie(node.last_term, node.last_index) <=
                                      std::tie(donor.last_term, donor.last_index)));
    };
    if (std::ranges::none_of(plan.initial_members, covered)) lost.push_back(member.id);
  }
  return lost;
}

// Asserts the postconditions of PlanRecovery, which must hold regardless of what the nodes
// answered. `group` is the newest membership known to any node.
void AssertRecoveryPlan(const RecoveryPlan& plan, const RecoveryRequest& request,
                        const raft::Membership& group) {
  const JoinToken& record = plan.record;
  const raft::Membership& next = record.membership;
  KIWI_DCHECK(group.cluster_id == 0 || SameShard(next, group), "a recovery keeps the cluster id");
  // The second condition allows for wraparound: a corrupt answer could name the highest possible
  // generation.
  KIWI_DCHECK(next.generation > plan.ended || (next.generation >> kGenerationRandomBits) == 0,
              "a recovery starts a later generation");
  KIWI_DCHECK(record.reservations.size() == plan.initial_members.size(),
              "only the disks that answer get a reservation");
  for (const raft::NodeId voter : next.voters) {
    KIWI_DCHECK(std::ranges::count(record.reservations, voter, &MemberReservation::node) != 0,
                "an absent member does not vote");
  }

  const NodeView& donor = *plan.initial_members.front().view;
  for (const Surveyed& initial_member : plan.initial_members) {
    const NodeView& node = *initial_member.view;
    KIWI_DCHECK(FindReservation(record, node) != nullptr,
                "the record names every initial member's disk");
    KIWI_DCHECK(node.membership.cluster_id == 0 || NewestKnown(node).generation <= plan.ended,
                "a recovery ends the newest generation that its nodes know");
    KIWI_DCHECK(
        donor.self.id == request.donor || !request.staged.empty() || Rank(node) <= Rank(donor),
        "the donor has the best log, unless the operator has chosen it");
  }
  if (request.source != Source::kSurvivors) return;
  KIWI_DCHECK(HasData(donor) && record.donor == record.reservations.front().node,
              "the donor has data, and is the first to get the record");
  KIWI_DCHECK(
      donor.disk != Disk::kIntact ||
          (record.donor == donor.self.id && next.Find(record.donor)->disk_id == donor.self.disk_id),
      "a donor that keeps its log keeps its member id and its disk id");
}

}  // namespace

Result<raft::Membership> NewestMembership(std::span<const Surveyed> nodes,
                                          const raft::Membership& group) {
  raft::Membership newest = group;
  const auto rank = [](const raft::Membership& m) {
    return std::tuple(m.generation, !m.voters.empty(), m.index, m.members.size());
  };
  for (const Surveyed& node : nodes) {
    if (!node.view || node.view->membership.cluster_id == 0 || !Belongs(*node.view, group))
      continue;
    if (!Belongs(*node.view, newest))
      return Impossible("the nodes belong to different clusters or shards");
    if (rank(node.view->membership) > rank(newest)) newest = node.view->membership;
  }
  return newest;
}

std::vector<Surveyed> SurveyGroup(Nodes& nodes, std::vector<Address> addresses,
                                  const raft::Membership& group) {
  for (const raft::Member& member : group.members) addresses.push_back(AddressOf(member));
  std::vector<Surveyed> all;
  std::set<Address> asked;
  raft::Membership wanted = group;
  while (true) {
    std::erase_if(addresses, [&asked](const Address& a) { return !asked.insert(a).second; });
    if (addresses.empty() || asked.size() > 2 * kMembersMax) return all;
    for (Surveyed& node : Survey(nodes, std::exchange(addresses, {}))) {
      if (node.view && !Belongs(*node.view, wanted))
        node = {.address = node.address, .error = "it belongs to another cluster or shard"};
      if (node.view) {
        for (const raft::Member& member : node.view->membership.members) {
          if (member.raft_port != 0 && AddressOf(member) != AddressOf(node.view->self))
            addresses.push_back(AddressOf(member));
        }
        if (node.view->orphaned())
          std::ranges::copy(node.view->peers.listed, back_inserter(addresses));
        if (node.view->caller) addresses.push_back(*node.view->caller);
      }
      all.push_back(std::move(node));
    }
    // In later rounds, survey only the shard that the answers so far belong to. If they belong to
    // different shards, stop here; PlanRecovery reports the conflict.
    const Result<raft::Membership> newest = NewestMembership(all, wanted);
    if (!newest.ok()) return all;
    wanted = *newest;
  }
}

bool CanContinue(std::span<const Surveyed> nodes, const raft::Membership& group) {
  const Result<raft::Membership> newest = NewestMembership(nodes, group);
  if (!newest.ok()) return false;
  std::set<uint64_t> able;              // Disk ids of the members that can vote.
  const NodeView* candidate = nullptr;  // The voter with the best log, which all would vote for.
  for (const Surveyed& node : nodes) {
    if (!node.view || !SameShard(node.view->membership, *newest)) continue;
    const NodeView& view = *node.view;
    if (view.fenced_by > newest->generation) return false;
    if (view.membership.generation != newest->generation || view.fenced()) continue;
    if (view.diverged) return false;
    const raft::Member* const member = newest->Find(view.self.id);
    if (member != nullptr && member->disk_id == view.self.disk_id && view.disk != Disk::kDamaged &&
        !view.maybe_short) {
      able.insert(member->disk_id);
      const bool votes = std::ranges::binary_search(view.membership.voters, view.self.id);
      if (votes && HasData(view) && (candidate == nullptr || Rank(view) > Rank(*candidate)))
        candidate = &view;
    }
  }
  const auto has_quorum = [&able](const raft::Membership& by) {
    const auto majority = [&](const std::vector<raft::NodeId>& voters) {
      const auto votes = std::ranges::count_if(by.members, [&](const raft::Member& member) {
        return able.contains(member.disk_id) && std::ranges::binary_search(voters, member.id);
      });
      return voters.empty() || 2 * votes > std::ssize(voters);
    };
    return majority(by.voters) && majority(by.voters_outgoing);
  };
  if (candidate != nullptr && candidate->record && CannotShare(*candidate) &&
      candidate->membership.voters.size() > 1) {
    return false;
  }
  // The candidate counts votes according to its own membership, which may be older, so it needs a
  // quorum in both memberships.
  return has_quorum(*newest) && candidate != nullptr && has_quorum(candidate->membership);
}

Result<RecoveryPlan> PlanRecovery(const RecoveryRequest& request, std::span<const Surveyed> nodes,
                                  Entropy entropy) {
  KIWI_ASSIGN_OR_RETURN(const raft::Membership group, NewestMembership(nodes, request.group));
  RecoveryPlan plan{.ended = group.generation};
  KIWI_ASSIGN_OR_RETURN(plan.initial_members, ChooseInitialMembers(request, nodes, group));
  // The data or the settings carry over, so the feature level must not fall. A backup has its own.
  const uint64_t level = request.source == Source::kFile ? 0 : group.FeatureLevel();
  for (const Surveyed& node : plan.initial_members) {
    KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(level, node.view->self.feature_level)
                             .WithContext(node.address.ToString()));
    plan.ended = std::max(plan.ended, node.view->fenced_by);
  }

  JoinToken& record = plan.record;
  record.membership.cluster_id = group.cluster_id != 0 ? group.cluster_id : NewId(entropy);
  record.membership.shard = group.shard;
  record.membership.generation = NextGeneration(plan.ended, request.time_s, entropy);
  record.membership.last_id = group.last_id;
  AssignReservations(plan.initial_members, group, entropy, &record);
  const NodeView& donor = *plan.initial_members.front().view;
  if (request.source == Source::kNothing) {
    record.hash_seed = entropy();
  } else {
    record.donor = record.reservations.front().node;
    record.staged = request.staged;
  }
  if (request.source == Source::kSurvivors) {
    plan.lost_with = LostWith(plan, group);
    if (donor.disk == Disk::kIntact) {
      raft::Member kept = *record.membership.Find(record.donor);
      kept.disk_id = donor.self.disk_id;
      record.membership.Put(kept);
      record.donor_index = donor.last_index;
    }
  }
  for (raft::Member member : group.members) {
    const raft::Member* const reserved = record.membership.Find(member.id);
    const auto present = [&member](const Surveyed& node) {
      return node.address == AddressOf(member) || AddressOf(node.view->self) == AddressOf(member) ||
             node.view->self.disk_id == member.disk_id;
    };
    if (std::ranges::any_of(plan.initial_members, present) || member.raft_port == 0) continue;
    plan.absent.push_back(member);
    member.disk_id = NewId(entropy);
    if (reserved != nullptr) member.id = record.membership.last_id + 1;
    if (donor.self.raft_port != 0 && FindMember(record.membership, AddressOf(member)) == nullptr)
      record.membership.Put(member);
  }
  for (const Surveyed& node : nodes) {
    if (group.members.empty() && !node.view)
      plan.absent.push_back({.raft_host = node.address.host, .raft_port = node.address.port});
  }
  const bool alone = request.source == Source::kSurvivors && CannotShare(donor);
  AssignRoles(alone ? 1 : donor.peers.voters_max, &record);
  KIWI_RETURN_IF_ERROR(CheckAddresses(record.membership));
  if (!record.Valid()) return Impossible("the answers of the nodes give no valid bootstrap record");
  AssertRecoveryPlan(plan, request, group);
  return plan;
}

std::vector<Address> FencingOrder(std::span<const Surveyed> nodes) {
  std::vector<Address> addresses;
  for (const bool leaders : {false, true}) {
    for (const Surveyed& node : nodes) {
      if ((node.view->leader == node.view->self.id) == leaders) addresses.push_back(node.address);
    }
  }
  return addresses;
}

Result<RecoveryPlan> Recover(Nodes& nodes, const RecoveryRequest& request,
                             const RecoveryPlan& confirmed, Entropy entropy,
                             FunctionRef<Status(RecoveryPlan&)> prepare) {
  const raft::Membership& successor = confirmed.record.membership;
  const std::vector<Address> addresses = FencingOrder(confirmed.initial_members);
  for (const Address& address : addresses) {
    KIWI_RETURN_IF_ERROR(nodes.Ask(address, kFence, {successor, confirmed.ended})
                             .status()
                             .WithContext(address.ToString()));
  }

  const std::vector<Surveyed> frozen = Survey(nodes, addresses);
  for (const Surveyed& node : frozen) {
    if (!node.view) return Status(StatusCode::kBusy, node.address.ToString() + ": " + node.error);
  }
  Result<RecoveryPlan> planned = PlanRecovery(request, frozen, entropy);
  if (!planned.ok())
    return Status(StatusCode::kFailedPrecondition, std::string(planned.status().message()));
  RecoveryPlan plan = *std::move(planned);
  const auto stands_still = [&successor](const Surveyed& node) {
    return node.view->membership.cluster_id == 0 || node.view->fenced_by == successor.generation;
  };
  if (plan.initial_members.size() != confirmed.initial_members.size() ||
      !std::ranges::all_of(plan.initial_members, stands_still) ||
      !std::ranges::includes(confirmed.lost_with, plan.lost_with)) {
    return Status(StatusCode::kFailedPrecondition,
                  "the nodes have changed since the plan was made");
  }
  plan.ended = confirmed.ended;
  plan.record.membership.cluster_id = successor.cluster_id;
  plan.record.membership.generation = successor.generation;
  const Surveyed& donor = plan.initial_members.front();
  if (request.source == Source::kSurvivors && donor.view->disk != Disk::kIntact) {
    KIWI_ASSIGN_OR_RETURN(plan.record.staged, nodes.Ask(donor.address, kStageOwn));
  }
  KIWI_RETURN_IF_ERROR(prepare(plan));
  KIWI_RETURN_IF_ERROR(Deliver(nodes, plan.initial_members, plan.record));
  return plan;
}

}  // namespace kiwi::identity
