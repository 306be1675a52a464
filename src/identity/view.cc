#include "identity/view.h"

#include <algorithm>
#include <limits>

#include "config/members.h"

namespace kiwi::identity {
namespace {

bool IsReachableHost(const std::string& host) {
  return !config::IsWildcardAddress(host) && config::IsHost(host);
}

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
  // The port for clients is 0 with a Unix socket.
  const bool has_clients = !member.client_host.empty() || member.ClientPort(false) != 0;
  if (!member.Valid() || !IsReachableHost(member.raft_host) || member.raft_port == 0 ||
      (has_clients && !IsReachableHost(member.client_host))) {
    return {StatusCode::kInvalidArgument,
            node + " has no address at which other nodes can reach it"};
  }
  return {};
}

bool Ticket::Valid() const {
  const auto named = [this](const Seat& seat) {
    const raft::Member* const member = membership.Find(seat.node);
    return member != nullptr && member->incarnation != 0 && membership.HasRole(seat.node);
  };
  // Only the sole member of a group needs no address.
  const auto reachable = [this](const raft::Member& member) {
    return membership.members.size() == 1 || CheckMember(member).ok();
  };
  return IsValid(membership) && membership.cluster_id != 0 && membership.generation != 0 &&
         membership.shard != 0 && !seats.empty() && std::ranges::all_of(seats, named) &&
         std::ranges::all_of(membership.members, reachable) &&
         std::ranges::none_of(commands, &std::vector<std::string>::empty);
}

bool NodeView::Valid() const { return disk <= Disk::kDamaged && IsValid(membership); }

const Seat* FindSeat(const Ticket& ticket, const NodeView& node) {
  const auto seat = std::ranges::find_if(ticket.seats, [&node](const Seat& s) {
    return s.disk == node.self.incarnation && s.address == AddressOf(node.self);
  });
  return seat == ticket.seats.end() ? nullptr : &*seat;
}

void AddSeat(const NodeView& node, raft::NodeId id, Entropy entropy, Ticket* ticket) {
  ticket->seats.push_back(
      {.node = id, .address = AddressOf(node.self), .disk = node.self.incarnation});
  raft::Member member = node.self;
  member.id = id;
  member.incarnation = NewId(entropy);
  ticket->membership.Put(member);
}

}  // namespace kiwi::identity
