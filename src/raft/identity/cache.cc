#include "raft/identity/cache.h"

#include <algorithm>
#include <cstddef>
#include <iterator>
#include <optional>
#include <utility>
#include <vector>

namespace kiwi::identity {
namespace {

bool AnswersFor(const Surveyed& node, const raft::Member& member) {
  return node.view &&
         (node.address == AddressOf(member) || AddressOf(node.view->self) == AddressOf(member));
}

Status RequireVoters(std::span<const Surveyed> nodes, const raft::Membership& group) {
  // A node that is fenced by a later generation does not know who votes in that one.
  const auto knows_later = [&group](const Surveyed& node) {
    return node.view && node.view->fenced_by > group.generation;
  };
  const bool voters_known = !group.voters.empty() && std::ranges::none_of(nodes, knows_later);
  for (const raft::Member& member : group.members) {
    const bool may_vote = !voters_known || std::ranges::binary_search(group.voters, member.id) ||
                          std::ranges::binary_search(group.voters_outgoing, member.id);
    const auto answers = [&member](const Surveyed& node) { return AnswersFor(node, member); };
    if (!may_vote || std::ranges::any_of(nodes, answers)) continue;
    const auto asked = std::ranges::find(nodes, AddressOf(member), &Surveyed::address);
    return {StatusCode::kBusy, AddressOf(member).ToString() + " does not answer" +
                                   (asked == nodes.end() ? "" : " (" + asked->error + ")")};
  }
  return {};
}

}  // namespace

bool HasLostQuorum(std::span<const Surveyed> nodes, const raft::Membership& known) {
  // Only a leader's own word counts, because a learner never forgets its last leader.
  const auto leads = [](const Surveyed& node) {
    return node.view && !node.view->orphaned() && node.view->leader == node.view->self.id;
  };
  return std::ranges::none_of(nodes, leads) && !CanContinue(nodes, known);
}

Result<Healing> PlanHealing(std::span<const Surveyed> nodes, const raft::Membership& known,
                            Entropy entropy) {
  KIWI_ASSIGN_OR_RETURN(raft::Membership group, NewestMembership(nodes, known));
  KIWI_RETURN_IF_ERROR(RequireVoters(nodes, group));
  // The survey also finds nodes that a configuration lists, but that an operator has removed.
  std::vector<Surveyed> members;
  std::ranges::copy_if(nodes, std::back_inserter(members), [&group](const Surveyed& node) {
    return std::ranges::any_of(
        group.members, [&node](const raft::Member& member) { return AnswersFor(node, member); });
  });
  for (const Surveyed& node : members) {
    if (node.view->peers.cache) continue;
    return Status(StatusCode::kInvalidArgument,
                  node.address.ToString() + " does not run in cache mode");
  }
  // Without a time, the new generation only just outranks the old one. So it cannot fence a
  // generation that an operator has started elsewhere in the meantime.
  RecoveryRequest request = {.group = std::move(group), .source = Source::kNothing, .time_s = 0};
  KIWI_ASSIGN_OR_RETURN(RecoveryPlan plan, PlanRecovery(request, members, entropy));
  // A node finds its part of a job by the address that it announces itself.
  for (Surveyed& node : plan.initial_members) node.address = AddressOf(node.view->self);
  return Healing{.request = std::move(request), .plan = std::move(plan)};
}

bool AwaitsJob(const NodeView& node, const Job& job) {
  const std::optional<size_t> index = job.PartOf(AddressOf(node.self));
  return index && !HasBegun(job.parts[*index], node);
}

bool RejoinsAfterFence(const NodeView& node) {
  return node.peers.cache && node.fenced_by != 0 && !node.removed;
}

}  // namespace kiwi::identity
