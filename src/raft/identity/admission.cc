#include "raft/identity/admission.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <set>
#include <tuple>
#include <vector>

#include "base/check.h"
#include "base/host.h"
#include "raft/core/confchange.h"

namespace kiwi::identity {

// --- Bootstrapping a shard ---

namespace {

Status CheckInitialMember(const Surveyed& node, size_t count) {
  const std::string at = node.address.ToString();
  if (!node.view) return {StatusCode::kBusy, at + " does not answer (" + node.error + ")"};
  if (!node.view->uninitialized())
    return {StatusCode::kInvalidArgument, at + " is already initialized"};
  if (node.view->caller) {
    return {StatusCode::kInvalidArgument, "the cluster of " + node.view->caller->ToString() +
                                              " has a member at " + at + ", and calls it"};
  }
  if (node.view->called_as != 0) {
    return {StatusCode::kInvalidArgument,
            at + " belongs to shard " + std::to_string(node.view->called_as) +
                " of a cluster that calls it; run kiwi-ctl recover to see the options"};
  }
  // Refuse if the node's raft.initial-members has more nodes than the caller has named, because an
  // omitted node may have the cluster's data.
  if (!node.view->peers.may_add && node.view->peers.listed.size() >= count)
    return {StatusCode::kInvalidArgument, "name all nodes in raft.initial-members of " + at};
  return {};
}

// Returns true if accepting the token would give the node a role and a disk id.
bool MakesMember(const JoinToken& token, const NodeView& node) {
  const MemberReservation* const reservation = FindReservation(token, node);
  if (reservation == nullptr) return false;
  const raft::Member* const member = token.membership.Find(reservation->node);
  return member != nullptr && member->disk_id != 0 && token.membership.HasRole(member->id);
}

// Asserts the postconditions of PlanBootstrap, which must hold regardless of what the nodes
// answered.
void AssertBootstrapRecord(const JoinToken& record, std::span<const Surveyed> nodes) {
  const raft::Membership& group = record.membership;
  KIWI_DCHECK(group.cluster_id != 0 && GenerationNumber(group.generation) == 1,
              "a bootstrap starts the first generation of a cluster");
  KIWI_DCHECK(record.reservations.size() == nodes.size() && group.members.size() == nodes.size(),
              "each initial member has its own id, and there are no other members");
  KIWI_DCHECK(!group.voters.empty(), "a new cluster has a voter");
  for (const Surveyed& node : nodes) {
    KIWI_DCHECK(node.view.has_value() && node.view->uninitialized() && !node.view->caller,
                "only disks that no cluster claims are bootstrapped");
    KIWI_DCHECK(MakesMember(record, *node.view), "the record names every initial member's disk");
  }
}

// Returns the name of the node's staged file if it was staged by --restore-from. Returns ""
// otherwise, because any other staged file is a leftover from a recovery.
std::string CloneOf(const NodeView& node) {
  return node.staged.starts_with(kClonePrefix) ? node.staged : std::string();
}

// Checks that every node can load the backup of a clone. Only the nodes that have restored it know
// its feature level, so the others must support as much as one of those.
Status CheckCloneLevel(std::span<const NodeView* const> nodes) {
  for (const NodeView* const node : nodes) {
    const auto vouches = [node](const NodeView* other) {
      return !CloneOf(*other).empty() &&
             raft::CheckFeatureLevel(other->self.feature_level, node->self.feature_level).ok();
    };
    if (std::ranges::any_of(nodes, vouches)) continue;
    return {StatusCode::kInvalidArgument,
            AddressOf(node->self).ToString() +
                " supports a lower feature level than the nodes with the restored data: run the "
                "same version with the same raft.feature-level-max on all nodes"};
  }
  return {};
}

}  // namespace

void AssignRoles(uint64_t voters_max, JoinToken* record) {
  raft::Membership& membership = record->membership;
  const auto is_standby = [&membership](const MemberReservation& reservation) {
    return membership.Find(reservation.node)->standby;
  };
  const bool only_standbys = std::ranges::all_of(record->reservations, is_standby);
  for (const MemberReservation& reservation : record->reservations) {
    if (is_standby(reservation) && !only_standbys && reservation.node != record->donor) continue;
    if (voters_max == 0 || membership.voters.size() < voters_max)
      membership.voters.push_back(reservation.node);
  }
  std::ranges::sort(membership.voters);
  for (const raft::Member& member : membership.members) {
    if (!membership.HasRole(member.id)) membership.learners.push_back(member.id);
  }
}

Status CheckAddresses(const raft::Membership& membership) {
  if (membership.members.size() == 1) return {};
  const auto loopback = [](const raft::Member& m) { return IsLoopbackAddress(m.raft_host); };
  const auto remote = [&](const raft::Member& m) {
    return IsNumericAddress(m.raft_host) && !loopback(m);
  };
  for (const raft::Member& member : membership.members) {
    KIWI_RETURN_IF_ERROR(CheckMember(member));
    if (FindMember(membership, AddressOf(member)) != &member ||
        (loopback(member) && std::ranges::any_of(membership.members, remote))) {
      return {StatusCode::kInvalidArgument,
              "the other nodes cannot reach node " + std::to_string(member.id) + " at " +
                  AddressOf(member).ToString() + ": name it once, and set its raft.announce-host"};
    }
  }
  return {};
}

Result<JoinToken> PlanBootstrap(std::span<const Surveyed> nodes, uint64_t cluster_id,
                                uint32_t shard, Entropy entropy) {
  if (nodes.empty() || nodes.size() == 2 || nodes.size() > kMembersMax) {
    return Status(StatusCode::kInvalidArgument,
                  "name one node or at least three: two nodes stop when either of them does");
  }
  std::vector<const NodeView*> initial_members;
  for (const Surveyed& node : nodes) {
    KIWI_RETURN_IF_ERROR(CheckInitialMember(node, nodes.size()));
    initial_members.push_back(&*node.view);
    if (node.view->peers.cache != initial_members.front()->peers.cache) {
      return Status(StatusCode::kInvalidArgument,
                    "set storage.backend memory on all nodes or on none; " +
                        node.address.ToString() + " differs from " +
                        nodes.front().address.ToString());
    }
  }
  // Sort the initial members, so that two concurrent attempts contact the same node first. That
  // node accepts only one of their join tokens, so only one cluster is bootstrapped.
  std::ranges::sort(initial_members, {}, [](const NodeView* node) {
    return std::tuple(CloneOf(*node).empty(), node->self.id, AddressOf(node->self));
  });
  JoinToken record;
  record.membership.cluster_id = cluster_id != 0 ? cluster_id : NewId(entropy);
  record.membership.shard = shard;
  // A shard's first generation is never compared with an earlier one, so it needs no real
  // timestamp. Use a random time in the past, which makes it differ from the first generations of
  // other shards.
  record.membership.generation = NextGeneration(0, static_cast<uint32_t>(entropy()) >> 2, entropy);
  record.staged = CloneOf(*initial_members.front());
  for (const NodeView* const node : initial_members) {
    if (!CloneOf(*node).empty() && (node->staged != record.staged || shard != 1)) {
      return Status(StatusCode::kInvalidArgument,
                    AddressOf(node->self).ToString() + " was started with --restore-from, and " +
                        (shard != 1 ? "a new shard begins empty" : "another node with other data"));
    }
    const bool taken = record.membership.Find(node->self.id) != nullptr;
    AddReservation(*node, taken ? record.membership.last_id + 1 : node->self.id, entropy, &record);
  }
  if (record.staged.empty()) {
    record.hash_seed = entropy();
  } else {
    KIWI_RETURN_IF_ERROR(CheckCloneLevel(initial_members));
    record.donor = record.reservations.front().node;
  }
  AssignRoles(initial_members.front()->peers.voters_max, &record);
  if (record.membership.voters.size() == 2 &&
      std::ranges::any_of(record.membership.members, &raft::Member::standby)) {
    return Status(StatusCode::kInvalidArgument,
                  "only two nodes would vote, because the others have raft.standby yes");
  }
  KIWI_RETURN_IF_ERROR(CheckAddresses(record.membership));
  AssertBootstrapRecord(record, nodes);
  return record;
}

Status CheckListened(std::span<const Surveyed> nodes) {
  for (const Surveyed& node : nodes) {
    if (!node.view || !node.view->listening) continue;
    return {StatusCode::kBusy,
            node.address.ToString() + " has just started, and listens for a cluster that lists it"};
  }
  return {};
}

Status CheckUnspent(std::span<const Surveyed> nodes, const JoinToken& record) {
  std::set<const MemberReservation*> unspent;
  for (const Surveyed& node : nodes) {
    if (!node.view) return {StatusCode::kBusy, node.address.ToString() + ": " + node.error};
    if (const MemberReservation* const reservation = FindReservation(record, *node.view))
      unspent.insert(reservation);
  }
  if (unspent.size() == record.reservations.size()) return {};
  if (!unspent.empty()) {
    return {StatusCode::kInvalidArgument,
            "only some initial members still have the uninitialized disks that the bootstrap "
            "record names; name all of them, or run kiwi-ctl recover to see whether one has data"};
  }
  return {StatusCode::kInvalidArgument,
          "cluster " + std::to_string(record.membership.cluster_id) +
              " was created before, and these nodes have none of its data; kiwi-ctl recover "
              "restores a backup, or starts empty"};
}

// --- Joining a shard ---

namespace {

Status Refused(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

Step Wait(std::string reason, Advice advice = Advice::kNone) {
  return {.condition = {State::kUninitialized, std::move(reason), advice}};
}

// Returns the contact with the best information about the current leader, or null if no contact is
// a cluster member. Prefers contacts whose cluster expects this node, because a different cluster
// may have taken over a peer's address.
const Surveyed* FindGuide(const NodeView& self, std::span<const Surveyed> contacts) {
  const Surveyed* guide = nullptr;
  const auto rank = [&self](const NodeView& v) {
    return std::tuple(!v.fenced(), FindMember(v.membership, AddressOf(self.self)) != nullptr,
                      v.membership.generation, v.leader != raft::kNoNode, v.last_term);
  };
  for (const Surveyed& contact : contacts) {
    if (!contact.view || contact.view->uninitialized()) continue;
    if (guide == nullptr || rank(*contact.view) > rank(*guide->view)) guide = &contact;
  }
  return guide;
}

}  // namespace

std::vector<Address> ContactsOf(const NodeView& self) {
  const bool has_list = !self.peers.listed.empty() || self.peers.listed_as.port != 0;
  return has_list || !self.caller ? self.peers.listed : std::vector{*self.caller};
}

Step NextStep(const NodeView& self, std::span<const Surveyed> contacts) {
  if (const Surveyed* const guide = FindGuide(self, contacts); guide != nullptr) {
    const NodeView& view = *guide->view;
    const raft::Member* const leader = view.fenced() ? nullptr : view.membership.Find(view.leader);
    const std::string cluster = "the cluster of " + guide->address.ToString();
    // A cache heals by itself, and a recovery from its survivors could bring deleted keys back.
    if (leader == nullptr)
      return Wait(cluster + " has no leader", self.peers.cache ? Advice::kNone : Advice::kRecover);
    return {.action = Step::Action::kAsk,
            .leader = leader->id == view.self.id ? guide->address : AddressOf(*leader),
            .condition = {State::kUninitialized, "this node asks " + cluster + " to admit it"}};
  }
  if (self.caller) {
    return Wait("the cluster of " + self.caller->ToString() +
                    " calls this node, but no listed peer belongs to it",
                Advice::kReplace);
  }
  if (self.called_as != 0) {
    return Wait(fmt::format("another shard calls this node as one of shard {}", self.called_as),
                Advice::kRecover);
  }
  for (const Surveyed& contact : contacts) {
    const std::string at = contact.address.ToString();
    if (!contact.view) return Wait(fmt::format("{} does not answer ({})", at, contact.error));
    // Compare only the sizes of the peer lists, because they may name the same nodes by different
    // addresses.
    if (self.peers.bootstrap && contact.view->peers.listed.size() != self.peers.listed.size())
      return Wait(at + " has another list of peers");
  }
  if (!self.peers.bootstrap) {
    return Wait(contacts.empty() ? "this node has no data" : "this node and its peers have no data",
                Advice::kCreate);
  }
  for (const Surveyed& contact : contacts) {
    KIWI_DCHECK(contact.view.has_value() && contact.view->uninitialized(),
                "a node bootstraps only if no peer can have data");
  }
  Step step = Wait("the listed node with the lowest id is about to create the cluster");
  if (self.peers.first) step.action = Step::Action::kBootstrap;
  return step;
}

Result<JoinToken> Admit(const raft::Membership& membership, raft::NodeId leader,
                        const NodeView& node, const raft::Member* known, bool running,
                        Entropy entropy) {
  const std::string at = AddressOf(node.self).ToString();
  // Admitting a node discards the data on its disk. Without an operator's consent, that is safe
  // only if the disk is uninitialized, was removed from the shard in the current generation,
  // holds a cache of an earlier generation, or has only missed an automatic recovery.
  const bool same_generation = node.membership.generation == membership.generation;
  const bool missed = known != nullptr && MissedAutomaticRecovery(node, membership.generation);
  if (!node.uninitialized() && !(same_generation ? node.removed : node.peers.cache || missed))
    return Refused(at + " is already initialized");
  if (known != nullptr) {
    if (!running && known->id != leader)
      return Appoint(membership, leader, node, known->id, entropy);
    return Status(StatusCode::kBusy, fmt::format("node {} is running at {}", known->id, at));
  }
  if (!node.peers.may_add) return Refused("the cluster has no member at " + at);
  const raft::NodeId next = membership.last_id + 1;
  const bool free = node.self.id >= next && node.self.id - next <= kIdStrideMax;
  return Appoint(membership, leader, node, free ? node.self.id : next, entropy);
}

Result<JoinToken> Appoint(const raft::Membership& membership, raft::NodeId leader,
                          const NodeView& node, raft::NodeId id, Entropy entropy) {
  for (const raft::Member& member : membership.members) {
    if (member.id != id && member.disk_id == node.self.disk_id &&
        AddressOf(member) == AddressOf(node.self))
      return Refused(fmt::format("{} is node {}", AddressOf(member).ToString(), member.id));
  }
  JoinToken token{.membership = membership, .donor = leader};
  AddReservation(node, id, entropy, &token);
  if (!membership.HasRole(id)) {
    auto& learners = token.membership.learners;
    learners.insert(std::ranges::lower_bound(learners, id), id);
  }
  KIWI_RETURN_IF_ERROR(CheckMember(*token.membership.Find(id)));
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(membership.FeatureLevel(), node.self.feature_level));
  KIWI_RETURN_IF_ERROR(CheckToken(node, token));
  KIWI_DCHECK(token.reservations.size() == 1 && MakesMember(token, node),
              "a leader's token admits exactly one disk");
  KIWI_DCHECK(token.membership.voters == membership.voters, "a leader's token adds no voter");
  KIWI_DCHECK(token.membership.cluster_id == membership.cluster_id &&
                  token.membership.generation == membership.generation,
              "a leader's token starts no generation");
  return token;
}

Status CheckToken(const NodeView& self, const JoinToken& token) {
  const MemberReservation* const reservation = FindReservation(token, self);
  if (reservation == nullptr) return Refused("the node has another disk by now");
  const raft::Membership& group = token.membership;
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(group.FeatureLevel(), self.self.feature_level));
  if (group.shard != 1 && (self.peers.bootstrap || !self.peers.cluster_enabled))
    return Refused("a node of a shard needs cluster-enabled yes and raft.bootstrap no");
  const bool donates = reservation->node == token.donor;
  const bool has_log = self.disk == Disk::kIntact && self.last_index >= token.donor_index;
  if (donates && (token.staged.empty() ? !has_log : token.staged != self.staged))
    return Refused("the node no longer has the planned data");
  if (self.uninitialized()) return {};
  if (self.membership.cluster_id != 0 && !SameShard(self.membership, group))
    return Refused("the node has the data of another cluster or shard");
  if (NewestKnown(self).generation > group.generation)
    return Refused("the node knows of a later recovery");
  if (self.membership.generation == group.generation && (self.diverged || donates))
    return Refused("the node has writes that the leader lacks; run kiwi-ctl recover");
  return {};
}

bool HasTaken(const NodeView& self, const JoinToken& token) {
  const raft::Member* const member = token.membership.Find(self.self.id);
  return self.membership.generation == token.membership.generation && member != nullptr &&
         member->disk_id == self.self.disk_id &&
         std::ranges::count(token.reservations, member->id, &MemberReservation::node) != 0;
}

const JoinToken* OfferedRecord(const NodeView& self, const NodeView& other) {
  if (!other.record || other.fenced() || !CheckToken(self, *other.record).ok()) return nullptr;
  // The donor, whose data seed the shard, never accepts the bootstrap record from another node. The
  // other nodes got the record from the donor in the first place, so if the donor lacks it now, the
  // donor must be running on an older copy of its disk.
  return FindReservation(*other.record, self)->node == other.record->donor ? nullptr
                                                                           : &*other.record;
}

bool IsFencedBy(const NodeView& self, const raft::Membership& successor) {
  return SameShard(self.membership, successor) &&
         successor.generation > NewestKnown(self).generation;
}

bool MissedAutomaticRecovery(const NodeView& node, uint64_t generation) {
  // An automatic recovery keeps the timestamp of the generation that it ends.
  constexpr int kTimestampShift = kGenerationRandomBits + kGenerationCounterBits;
  const raft::Membership& own = node.membership;
  return generation > own.generation &&
         generation >> kTimestampShift == own.generation >> kTimestampShift && !node.removed &&
         std::ranges::binary_search(own.learners, node.self.id);
}

bool IsCaller(const NodeView& self, const NodeView& other) {
  return self.orphaned() && !other.orphaned() &&
         (self.membership.cluster_id == 0 || SameShard(self.membership, other.membership));
}

bool IsForeignCaller(const NodeView& self, const NodeView& other) {
  return self.membership.cluster_id != 0 && !other.orphaned() &&
         !SameShard(self.membership, other.membership);
}

raft::Membership NewestKnown(const NodeView& node) {
  return {.cluster_id = node.membership.cluster_id,
          .shard = node.membership.shard,
          .generation = std::max(node.membership.generation, node.fenced_by)};
}

}  // namespace kiwi::identity
