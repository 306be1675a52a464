#include "cluster/shards/core/check_in.h"

#include <algorithm>
#include <optional>
#include <string>

#include "base/fields.h"

namespace kiwi::shards {
namespace {

// Describes a change that `knower` has seen but `subject` lacks, or returns null if there is none.
const char* FindLoss(const Standing& subject, const Standing& knower, const ShardInfo* listed) {
  const ShardInfo& shard = subject.shard;
  const Directory& known = knower.state.directory;
  const bool first = shard.id == kFirstShard;
  const bool same = listed != nullptr && listed->generation == shard.generation;
  if (subject.state.HasForgotten(known.slots)) return "a migration of slots";
  if ((first && knower.shard.users_version > shard.users_version) ||
      (same && listed->users_version > shard.users_version)) {
    return "a change of users, functions or settings";
  }
  if (same && listed->membership_index > shard.membership_index) return "a change of its members";
  if (first && known.version > subject.state.directory.version) return "a change of the directory";
  return nullptr;
}

bool HasNodeAt(const ShardInfo& shard, const Address& address) {
  return std::ranges::count(shard.nodes, address, &NodeInfo::address) != 0;
}

}  // namespace

ShardId WitnessOf(ShardId id, const Directory& directory) {
  if (id != kFirstShard) return kFirstShard;
  return directory.shards.size() > 1 ? directory.shards[1].id : kNoShard;
}

identity::Condition Judge(const Standing& subject, const Standing& knower) {
  using identity::Advice;
  using identity::State;
  const std::string other = ShardName(knower.shard.id);
  if (subject.cluster_id != knower.cluster_id)
    return {State::kWaiting, other + " belongs to another cluster", Advice::kRecover};
  const ShardInfo* const listed = knower.state.directory.Find(subject.shard.id);
  if (listed != nullptr && listed->generation > subject.shard.generation)
    return {State::kFenced, other + " knows of a later recovery of this shard", Advice::kRecover};
  if (const char* const loss = FindLoss(subject, knower, listed)) {
    return {State::kNeedsRecovery,
            "this shard lacks " + std::string(loss) + " that " + other + " knows of",
            Advice::kRecover};
  }
  if (listed == nullptr)
    return {State::kWaiting, other + " does not list this shard; kiwi-ctl shard add lists it"};
  if (knower.cold && !knower.HasWitness(subject.shard.id))
    return {State::kWaiting, "its witness, " + other + ", has not been confirmed itself",
            Advice::kRecover};
  return {};
}

std::string WhyNoSpare(const identity::NodeView& node) {
  if (!node.uninitialized()) return "it is already initialized";
  if (node.called_as != 0) return "it has the address of a member of " + ShardName(node.called_as);
  const identity::Peers& peers = node.peers;
  if (peers.cluster_enabled && !peers.bootstrap && peers.listed.empty()) return {};
  return "it needs cluster-enabled yes, raft.bootstrap no, and no list of peers";
}

std::vector<Address> PlacesOfCopies(const Standing& subject, const Directory& directory) {
  std::vector<Address> places;
  const ShardInfo* const listed = directory.Find(subject.shard.id);
  if (listed == nullptr || listed->generation != subject.shard.generation) return places;
  for (const NodeInfo& node : listed->nodes) {
    if (subject.cold || node.id == subject.node || !HasNodeAt(subject.shard, node.address))
      places.push_back(node.address);
  }
  return places;
}

// A node belongs to another copy of the shard if it has the same node id as `subject`'s leader, or
// if it is a leader at an address that `subject` does not list. A follower at such an address
// proves nothing: it may be a former member that has not learned of its removal.
identity::Condition JudgeCopies(const Standing& subject, const Directory& directory,
                                std::span<const identity::Surveyed> nodes) {
  for (const identity::Surveyed& node : nodes) {
    if (!node.view || node.view->fenced()) continue;
    const identity::NodeView& view = *node.view;
    const std::optional<ShardView> shard = Decode<ShardView>(view.shard);
    if (!shard || shard->run == subject.run || shard->condition.state == identity::State::kFenced ||
        view.membership.generation != subject.shard.generation) {
      continue;
    }
    if (view.self.id == subject.node ||
        (view.self.id == view.leader && !HasNodeAt(subject.shard, node.address))) {
      return {identity::State::kFenced,
              "another copy of this shard runs at " + node.address.ToString()};
    }
  }
  const ShardInfo* const listed = directory.Find(subject.shard.id);
  if (!subject.cold || listed == nullptr) return {};
  const auto is_silent_voter = [&nodes](const NodeInfo& member) {
    const auto node = std::ranges::find(nodes, member.address, &identity::Surveyed::address);
    return member.voter && node != nodes.end() && !node->view;
  };
  if (2 * std::ranges::count_if(listed->nodes, is_silent_voter) <=
      std::ranges::count(listed->nodes, true, &NodeInfo::voter))
    return {};
  return {identity::State::kWaiting,
          "most of its members do not answer at their listed addresses, so this may be a copy; "
          "if they have moved, run kiwi-ctl address",
          identity::Advice::kRecover};
}

std::vector<Address> PlacesOfOwners(const Standing& subject) {
  std::vector<Address> places;
  for (const ShardInfo& shard : subject.state.directory.shards) {
    for (const NodeInfo& node : shard.nodes) places.push_back(node.address);
  }
  return places;
}

std::string WhyNoWaiver(const Standing& subject, std::span<const identity::Surveyed> nodes) {
  for (const identity::Surveyed& node : nodes) {
    if (!node.view || node.view->orphaned()) continue;
    const std::optional<ShardView> shard = Decode<ShardView>(node.view->shard);
    if (!shard || shard->condition.state != identity::State::kServing) continue;
    const identity::Condition copy = JudgeCopies(subject, /*directory=*/{}, {&node, 1});
    if (node.view->membership.cluster_id == subject.cluster_id) {
      if (copy.state == identity::State::kFenced) return copy.reason + ", and serves";
    } else if (!shard->state.sharded() || shard->state.owned.Overlaps(subject.state.owned)) {
      return "another cluster serves slots of this shard at " + node.address.ToString();
    }
  }
  return {};
}

}  // namespace kiwi::shards
