#include "identity/founding.h"

#include <algorithm>
#include <set>
#include <tuple>
#include <vector>

#include "config/members.h"

namespace kiwi::identity {
namespace {

Status CheckFounder(const Surveyed& node, size_t count) {
  const std::string at = node.address.ToString();
  if (!node.view) return {StatusCode::kBusy, at + " does not answer (" + node.error + ")"};
  if (!node.view->blank()) return {StatusCode::kInvalidArgument, at + " is not blank"};
  if (node.view->caller) {
    return {StatusCode::kInvalidArgument, "the cluster of " + node.view->caller->ToString() +
                                              " has a member at " + at + ", and calls it"};
  }
  if (node.view->called_as != 0) {
    return {StatusCode::kInvalidArgument,
            at + " belongs to shard " + std::to_string(node.view->called_as) +
                " of a cluster that calls it; kiwi-ctl recover shows how to go on"};
  }
  // A peer that is left out may have the cluster's data.
  if (!node.view->peers.may_add && node.view->peers.listed.size() >= count)
    return {StatusCode::kInvalidArgument, "name all nodes in raft.initial-members of " + at};
  return {};
}

// Any other staged file is left over from a recovery that was interrupted.
std::string CloneOf(const NodeView& node) {
  return node.staged.starts_with(kClonePrefix) ? node.staged : std::string();
}

}  // namespace

void AssignRoles(uint64_t voters_max, Ticket* record) {
  raft::Membership& membership = record->membership;
  for (const Seat& seat : record->seats) {
    if (voters_max == 0 || membership.voters.size() < voters_max)
      membership.voters.push_back(seat.node);
  }
  std::ranges::sort(membership.voters);
  for (const raft::Member& member : membership.members) {
    if (!membership.HasRole(member.id)) membership.learners.push_back(member.id);
  }
}

Status CheckAddresses(const raft::Membership& membership) {
  if (membership.members.size() == 1) return {};
  const auto loopback = [](const raft::Member& m) {
    return config::IsLoopbackAddress(m.raft_host);
  };
  const auto remote = [&](const raft::Member& m) {
    return config::IsNumericAddress(m.raft_host) && !loopback(m);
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

Result<Ticket> PlanFounding(std::span<const Surveyed> nodes, uint64_t cluster_id, uint32_t shard,
                            Entropy entropy) {
  if (nodes.empty() || nodes.size() == 2 || nodes.size() > kMembersMax) {
    return Status(StatusCode::kInvalidArgument,
                  "name one node or at least three: two nodes stop when either of them does");
  }
  std::vector<const NodeView*> founders;
  for (const Surveyed& node : nodes) {
    KIWI_RETURN_IF_ERROR(CheckFounder(node, nodes.size()));
    founders.push_back(&*node.view);
  }
  // Two creators of the same group choose the same first seat, and its disk takes only one record.
  std::ranges::sort(founders, {}, [](const NodeView* node) {
    return std::tuple(CloneOf(*node).empty(), node->self.id, AddressOf(node->self));
  });
  Ticket record;
  record.membership.cluster_id = cluster_id != 0 ? cluster_id : NewId(entropy);
  record.membership.shard = shard;
  // A first generation competes with no other, so its time is random and long ago. That
  // distinguishes it from those of other shards.
  record.membership.generation = NextGeneration(0, static_cast<uint32_t>(entropy()) >> 2, entropy);
  record.staged = CloneOf(*founders.front());
  for (const NodeView* const node : founders) {
    if (!CloneOf(*node).empty() && (node->staged != record.staged || shard != 1)) {
      return Status(StatusCode::kInvalidArgument,
                    AddressOf(node->self).ToString() + " was started with --restore-from, and " +
                        (shard != 1 ? "a new shard begins empty" : "another node with other data"));
    }
    const bool taken = record.membership.Find(node->self.id) != nullptr;
    AddSeat(*node, taken ? record.membership.last_id + 1 : node->self.id, entropy, &record);
  }
  if (record.staged.empty()) {
    record.hash_seed = entropy();
  } else {
    record.donor = record.seats.front().node;
  }
  AssignRoles(founders.front()->peers.voters_max, &record);
  KIWI_RETURN_IF_ERROR(CheckAddresses(record.membership));
  return record;
}

Status CheckUnspent(std::span<const Surveyed> nodes, const Ticket& record) {
  std::set<const Seat*> unspent;
  for (const Surveyed& node : nodes) {
    if (!node.view) return {StatusCode::kBusy, node.address.ToString() + ": " + node.error};
    if (const Seat* const seat = FindSeat(record, *node.view)) unspent.insert(seat);
  }
  if (unspent.size() == record.seats.size()) return {};
  if (!unspent.empty()) {
    return {StatusCode::kInvalidArgument,
            "only some founders have the blank disks that the record names; name all of them, or "
            "see with kiwi-ctl recover whether one has data"};
  }
  return {StatusCode::kInvalidArgument,
          "cluster " + std::to_string(record.membership.cluster_id) +
              " was created before, and these nodes have none of its data; kiwi-ctl recover "
              "restores a backup, or starts empty"};
}

}  // namespace kiwi::identity
