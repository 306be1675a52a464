#include "raft/identity/view.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <limits>

#include "base/host.h"

namespace kiwi::identity {
namespace {

bool IsReachableHost(const std::string& host) { return !IsWildcardAddress(host) && IsHost(host); }

bool IsValid(const raft::Membership& membership) {
  return membership.members.size() <= kMembersMax && membership.Valid();
}

}  // namespace

const raft::Member* FindMember(const raft::Membership& membership, const Address& address) {
  const auto member = std::ranges::find(membership.members, address, AddressOf);
  return member == membership.members.end() ? nullptr : &*member;
}

Status CheckMember(const raft::Member& member) {
  const std::string node = "node " + std::to_string(member.id);
  if (member.id == raft::kNoNode || member.id > std::numeric_limits<int64_t>::max())
    return {StatusCode::kInvalidArgument, "the id of " + node + " is out of range"};
  // A node that serves clients only on a Unix socket has a client host but port 0.
  const bool has_clients = !member.client_host.empty() || member.ClientPort(false) != 0;
  if (!member.Valid() || !IsReachableHost(member.raft_host) || member.raft_port == 0 ||
      (has_clients && !IsReachableHost(member.client_host))) {
    return {StatusCode::kInvalidArgument,
            node + " has no address at which other nodes can reach it"};
  }
  return {};
}

bool JoinToken::Valid() const {
  const auto named = [this](const MemberReservation& reservation) {
    const raft::Member* const member = membership.Find(reservation.node);
    return member != nullptr && member->disk_id != 0 && membership.HasRole(reservation.node);
  };
  // Every member needs a reachable address, unless it is the shard's only member.
  const auto reachable = [this](const raft::Member& member) {
    return membership.members.size() == 1 || CheckMember(member).ok();
  };
  return IsValid(membership) && membership.cluster_id != 0 && membership.generation != 0 &&
         membership.shard != 0 && !reservations.empty() &&
         std::ranges::all_of(reservations, named) &&
         std::ranges::all_of(membership.members, reachable) &&
         std::ranges::none_of(commands, &std::vector<std::string>::empty);
}

bool NodeView::Valid() const { return disk <= Disk::kDamaged && IsValid(membership); }

const MemberReservation* FindReservation(const JoinToken& token, const NodeView& node) {
  const auto reservation =
      std::ranges::find_if(token.reservations, [&node](const MemberReservation& s) {
        return s.disk == node.self.disk_id && s.address == AddressOf(node.self);
      });
  return reservation == token.reservations.end() ? nullptr : &*reservation;
}

void AddReservation(const NodeView& node, raft::NodeId id, Entropy entropy, JoinToken* token) {
  token->reservations.push_back(
      {.node = id, .address = AddressOf(node.self), .disk = node.self.disk_id});
  raft::Member member = node.self;
  member.id = id;
  member.disk_id = NewId(entropy);
  token->membership.Put(member);
}

// --- Conditions ---

std::string_view NameOf(State state) {
  constexpr std::array<std::string_view, 5> kNames = {"serving", "waiting", "uninitialized",
                                                      "needs-recovery", "fenced"};
  return kNames[static_cast<size_t>(state)];
}

std::string_view RemedyOf(Advice advice) {
  constexpr std::array<std::string_view, 5> kRemedies = {
      "",
      "run kiwi-ctl create for a new cluster, or kiwi-ctl recover for one that has lost its data",
      "kiwi-ctl add makes it a member",
      "kiwi-ctl replace ID, with the id that the cluster lists for its address, gives it the data",
      "if this lasts, run kiwi-ctl recover to see the options",
  };
  return kRemedies[static_cast<size_t>(advice)];
}

std::string Condition::ToString() const {
  return fmt::format("{}: {}{}{}", NameOf(state), reason, advice == Advice::kNone ? "" : "; ",
                     RemedyOf(advice));
}

Condition ConditionOf(const NodeView& node) {
  if (node.forked) {
    return {State::kFenced,
            "this disk is an older copy, from when this node was the only voter, and cannot follow "
            "its cluster; it keeps the writes that it has taken alone",
            Advice::kRecover};
  }
  if (node.fenced_by != 0) {
    // Advise `kiwi-ctl recover`, because only that command can tell whether the newer generation
    // has begun. If it has, the command suggests `kiwi-ctl replace` instead.
    return {State::kFenced,
            fmt::format("a recovery has ended generation {}, to which this disk belongs",
                        GenerationNumber(node.membership.generation)),
            Advice::kRecover};
  }
  if (node.removed) {
    // Name the node by its address. It knows neither whether it still has an id, nor which is free.
    return {State::kFenced,
            "the cluster has removed this node, or has replaced its disk; to rejoin with a new "
            "copy of the data, run kiwi-ctl replace " +
                AddressOf(node.self).ToString() + " against the cluster"};
  }
  if (node.disk == Disk::kDamaged) return {State::kNeedsRecovery, node.damage, Advice::kRecover};
  if (node.diverged) {
    return {State::kNeedsRecovery, "the leader lacks entries that this node has as committed",
            Advice::kRecover};
  }
  if (node.disk == Disk::kEmpty) {
    return {State::kWaiting,
            node.maybe_short
                ? "this node has lost data on its disk, and needs a leader to repair it"
                : "this node has not received its cluster's data yet",
            node.leader == raft::kNoNode ? Advice::kRecover : Advice::kNone};
  }
  return {};
}

}  // namespace kiwi::identity
