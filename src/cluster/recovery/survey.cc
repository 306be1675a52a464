#include "cluster/recovery/survey.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <iterator>
#include <tuple>
#include <utility>

#include "cluster/shards/core/check_in.h"
#include "raft/identity/recovery.h"

namespace kiwi::recovery {
namespace {

using identity::Surveyed;
using Addresses = std::vector<Address>;

shards::ShardView ShardViewOf(const Surveyed& node) {
  return Decode<shards::ShardView>(node.view ? node.view->shard : "").value_or(shards::ShardView());
}

// Returns true if the node knows no other shard, although there are signs that it belongs to a
// sharded cluster.
bool HasLostDirectory(const Surveyed& node) {
  const shards::ShardView own = ShardViewOf(node);
  if (!node.view || own.state.directory.shards.size() > 1) return false;
  const bool lost_log = !node.view->uninitialized() && node.view->disk != identity::Disk::kIntact;
  return node.view->called_as != 0 || own.condition.state == identity::State::kNeedsRecovery ||
         (lost_log && own.caller);
}

void AddStates(const Group& group, std::vector<shards::ShardState>* states) {
  for (const Surveyed& node : group.nodes) {
    if (shards::ShardState state = ShardViewOf(node).state; state.sharded())
      states->push_back(std::move(state));
  }
}

bool Leads(const Surveyed& node) {
  return node.view && !node.view->fenced() && node.view->leader == node.view->self.id;
}

raft::Membership MembershipOf(uint64_t cluster_id, const shards::ShardInfo& entry) {
  raft::Membership group = {
      .cluster_id = cluster_id, .shard = entry.id, .generation = entry.generation};
  for (const shards::NodeInfo& node : entry.nodes) {
    group.Put({.id = node.id,
               .raft_host = node.address.host,
               .raft_port = node.address.port,
               .client_host = node.client_host,
               .client_port = node.client_port,
               .client_tls_port = node.client_tls_port});
  }
  return group;
}

const Surveyed* FindSurveyed(const std::vector<Surveyed>& nodes, const Address& address) {
  const auto found = std::ranges::find_if(nodes, [&address](const Surveyed& node) {
    return node.address == address ||
           (node.view && identity::AddressOf(node.view->self) == address);
  });
  return found == nodes.end() ? nullptr : &*found;
}

bool HasSurveyed(const std::vector<Surveyed>& nodes, const Address& address) {
  return FindSurveyed(nodes, address) != nullptr;
}

// Finds the shards of a cluster step by step.
class Surveyor {
 public:
  explicit Surveyor(identity::Nodes* nodes) : nodes_(*nodes) {}

  // Surveys the shards that these nodes belong to.
  Status Begin(const Addresses& addresses) {
    for (const Address& address : addresses) {
      if (IsPlaced(address) || HasSurveyed(uninitialized_, address)) continue;
      std::vector<Surveyed> found = identity::SurveyGroup(nodes_, {address}, {});
      const auto member = std::ranges::find_if(found, [](const Surveyed& node) {
        return node.view && node.view->membership.cluster_id != 0;
      });
      if (member == found.end()) {
        std::ranges::move(found, std::back_inserter(uninitialized_));
        continue;
      }
      const raft::Membership& group = member->view->membership;
      if (cluster_id_ != 0 && cluster_id_ != group.cluster_id)
        return {StatusCode::kInvalidArgument, "the nodes belong to different clusters"};
      cluster_id_ = group.cluster_id;
      Group& known = cluster_.groups[group.shard];
      known.known = {.cluster_id = cluster_id_, .shard = group.shard};
      std::ranges::move(found, std::back_inserter(known.nodes));
    }
    if (cluster_id_ != 0 ||
        std::ranges::any_of(uninitialized_, [](auto& n) { return n.view.has_value(); }))
      return {};
    return {StatusCode::kBusy,
            fmt::format("{} does not answer ({})", uninitialized_.front().address.ToString(),
                        uninitialized_.front().error)};
  }

  // Finds the other shards if the surveyed nodes have lost their shard directory. This works
  // because a shard that was wiped or rolled back still remembers which node of another shard last
  // called it.
  Status FollowCallers() {
    std::vector<Surveyed> nodes = uninitialized_;
    for (const auto& [id, group] : cluster_.groups)
      std::ranges::copy(group.nodes, std::back_inserter(nodes));
    Addresses callers;
    for (const Surveyed& node : nodes) {
      if (const auto caller = ShardViewOf(node).caller; caller && HasLostDirectory(node))
        callers.push_back(*caller);
    }
    return Begin(callers);
  }

  Status AddFiles(std::span<const SourceFile> files) {
    if (files.empty()) return {};
    const uint64_t id = files.front().meta.membership.cluster_id;
    if (cluster_id_ == 0) KIWI_RETURN_IF_ERROR(CheckGone(files));
    if (cluster_id_ != 0 && cluster_id_ != id) return {};
    cluster_id_ = id;
    for (const SourceFile& file : files) {
      if (file.state.sharded()) cluster_.stored.push_back(file.state);
      const raft::Membership& group = file.meta.membership;
      if (cluster_.groups.empty() && !file.state.sharded()) cluster_.groups[group.shard] = {};
      const auto own = cluster_.groups.find(group.shard);
      if (own == cluster_.groups.end()) continue;
      // If no node knows the shard's members, use the members listed in the backup, which may still
      // be running.
      const bool known = own->second.Generation() != 0;
      own->second.known = known ? raft::Membership{.cluster_id = id,
                                                   .shard = group.shard,
                                                   .generation = group.generation}
                                : group;
    }
    return {};
  }

  // Surveys the shards in the newest known directory. Those shards may have an even newer
  // directory, so this repeats until it finds no new node.
  void FollowDirectory() {
    for (bool grown = true; std::exchange(grown, false);) {
      std::vector<shards::ShardState> states;
      for (const auto& [id, group] : cluster_.groups) AddStates(group, &states);
      shards::Directory directory = shards::NewestDirectory(states);
      directory.Merge(shards::NewestDirectory(cluster_.stored));
      for (const shards::ShardInfo& entry : directory.shards) {
        Group& group = cluster_.groups[entry.id];
        group.known = MembershipOf(cluster_id_, entry);
        const auto is_new = [&group](const shards::NodeInfo& node) {
          return !HasSurveyed(group.nodes, node.address);
        };
        if (std::ranges::none_of(entry.nodes, is_new)) continue;
        Resurvey(&group, {});
        grown = true;
      }
    }
  }

  Result<ClusterSurvey> Finish(shards::ShardId newcomers_shard) {
    if (cluster_.groups.empty()) cluster_.groups[shards::kFirstShard] = {};
    if (cluster_.groups.size() == 1) newcomers_shard = cluster_.groups.begin()->first;
    const auto group = cluster_.groups.find(newcomers_shard);
    Addresses newcomers;
    for (const Surveyed& node : uninitialized_) {
      if (IsPlaced(node.address) || (node.view && IsPlaced(identity::AddressOf(node.view->self))))
        continue;
      if (node.view && group == cluster_.groups.end()) {
        return Status(StatusCode::kInvalidArgument,
                      "no shard has a member at " + node.address.ToString() + ": give --shard");
      }
      newcomers.push_back(node.address);
    }
    if (group != cluster_.groups.end() && !newcomers.empty()) Resurvey(&group->second, newcomers);
    return std::move(cluster_);
  }

 private:
  bool IsPlaced(const Address& address) const {
    return std::ranges::any_of(cluster_.groups, [&address](const auto& group) {
      return HasSurveyed(group.second.nodes, address);
    });
  }

  void Resurvey(Group* group, Addresses addresses) {
    for (const Surveyed& node : group->nodes) addresses.push_back(node.address);
    group->nodes = identity::SurveyGroup(nodes_, std::move(addresses), group->known);
  }

  // Fails if the backup's original cluster is still running at other addresses. A recovery would
  // fence that cluster, although the operator may only have wanted a copy of it.
  Status CheckGone(std::span<const SourceFile> files) {
    Addresses former;
    for (const SourceFile& file : files) {
      for (const raft::Member& member : file.meta.membership.members) {
        if (member.raft_port != 0) former.push_back(identity::AddressOf(member));
      }
      for (const shards::ShardInfo& entry : file.state.directory.shards) {
        for (const shards::NodeInfo& node : entry.nodes) former.push_back(node.address);
      }
    }
    const auto is_named = [this](const Address& at) { return HasSurveyed(uninitialized_, at); };
    const bool in_place = std::ranges::any_of(former, is_named);
    for (const Surveyed& node : identity::Survey(nodes_, former)) {
      if (node.refused) {
        return {StatusCode::kInvalidArgument,
                "the cluster of the backup may still run (" + node.error +
                    "): stop that node, or run kiwi-ctl create first for a copy"};
      }
      if (!node.view || node.view->membership.cluster_id != files[0].meta.membership.cluster_id)
        continue;
      if (in_place) return Begin({node.address});
      return {StatusCode::kInvalidArgument,
              "the cluster of the backup still has a node at " + node.address.ToString() +
                  ": name it too to recover that cluster, or run kiwi-ctl create first for a copy"};
    }
    return {};
  }

  identity::Nodes& nodes_;
  uint64_t cluster_id_ = 0;
  ClusterSurvey cluster_;
  // Nodes that are uninitialized or unreachable, and did not lead to any member of a cluster.
  std::vector<Surveyed> uninitialized_;
};

}  // namespace

shards::SlotSet Group::LeadersSlots() const {
  const auto leader = std::ranges::find_if(nodes, [this](const Surveyed& node) {
    return node.view && node.view->leader == node.view->self.id &&
           node.view->membership.generation == Generation();
  });
  return Serves() && leader != nodes.end() ? ShardViewOf(*leader).state.owned : shards::SlotSet();
}

shards::SlotSet SlotsHeld(const shards::ShardState& state) {
  return state.sharded() ? state.owned | state.Arriving() : shards::SlotSet::All();
}

uint64_t Group::Generation() const {
  uint64_t generation = known.generation;
  for (const Surveyed& node : nodes) {
    if (node.view) generation = std::max(generation, node.view->membership.generation);
  }
  return generation;
}

identity::Condition Group::CheckedIn() const {
  identity::Condition worst;
  for (const Surveyed& node : nodes) {
    if (!Leads(node)) continue;
    identity::Condition condition = ShardViewOf(node).condition;
    if (condition.state > worst.state) worst = std::move(condition);
  }
  return worst;
}

bool Group::Serves() const {
  return identity::CanContinue(nodes, known) &&
         CheckedIn().state != identity::State::kNeedsRecovery;
}

bool ClusterSurvey::HasDiskAt(const Address& address) const {
  return std::ranges::any_of(groups, [&address](const auto& group) {
    const Surveyed* const node = FindSurveyed(group.second.nodes, address);
    return node != nullptr && node->view && node->view->membership.cluster_id != 0;
  });
}

Result<ClusterSurvey> SurveyCluster(identity::Nodes& nodes, const Addresses& addresses,
                                    std::span<const SourceFile> files,
                                    shards::ShardId newcomers_shard) {
  Surveyor surveyor(&nodes);
  KIWI_RETURN_IF_ERROR(surveyor.Begin(addresses));
  KIWI_RETURN_IF_ERROR(surveyor.FollowCallers());
  KIWI_RETURN_IF_ERROR(surveyor.AddFiles(files));
  surveyor.FollowDirectory();
  return surveyor.Finish(newcomers_shard);
}

Survivor FindSurvivor(std::span<const Surveyed> initial_members) {
  const Surveyed& best = *std::ranges::max_element(initial_members, {}, [](const Surveyed& node) {
    const identity::NodeView& view = *node.view;
    return std::tuple(view.last_index != 0, view.membership.generation, !view.distrusted,
                      view.last_term, view.last_index);
  });
  if (best.view->last_index == 0) return {};
  const shards::ShardState state = ShardViewOf(best).state;
  return {.node = &best, .slots = SlotsHeld(state), .arriving = state.Arriving()};
}

const Surveyed* FindNewestUsers(const ClusterSurvey& cluster, raft::NodeId donor) {
  const auto rank = [donor](const Surveyed& node) {
    const identity::NodeView& view = *node.view;
    return std::tuple(ShardViewOf(node).users_version, view.membership.shard == shards::kFirstShard,
                      view.membership.generation, !view.distrusted, view.users_term,
                      view.users_index, view.self.id == donor);
  };
  const Surveyed* newest = nullptr;
  for (const auto& [id, group] : cluster.groups) {
    for (const Surveyed& node : group.nodes) {
      if (node.view && node.view->users_index != 0 &&
          (newest == nullptr || rank(node) > rank(*newest)))
        newest = &node;
    }
  }
  return newest;
}

Result<std::optional<shards::GenerationStart>> PlanShardStart(
    identity::Nodes& nodes, const ClusterSurvey& cluster, const raft::Membership& group,
    std::span<const shards::ShardId> lost) {
  // Another shard's state counts as stale unless that shard's leader answers, because only the
  // leader is sure to know every change that the shard has acknowledged.
  std::vector<shards::ShardState> answering;
  std::vector<shards::ShardState> stale;
  for (const auto& [id, other] : cluster.groups) {
    const bool counts = id == group.shard || std::ranges::any_of(other.nodes, Leads);
    AddStates(other, counts ? &answering : &stale);
  }
  std::ranges::copy(cluster.stored, std::back_inserter(stale));
  const bool sharded = !answering.empty() || !stale.empty();
  const bool misses_shards =
      cluster.groups.size() == 1 &&
      std::ranges::any_of(cluster.groups.begin()->second.nodes, HasLostDirectory);
  if (misses_shards || (!sharded && group.shard != shards::kFirstShard))
    return Status(StatusCode::kInvalidArgument, "name a node of another shard as well");
  if (!sharded) return std::optional<shards::GenerationStart>();
  KIWI_ASSIGN_OR_RETURN(shards::GenerationStart start,
                        shards::PlanGeneration(group, answering, stale, lost));
  for (const auto& [id, other] : cluster.groups) {
    for (const Surveyed& node : other.nodes) {
      if (ShardViewOf(node).users_version <= start.users.version ||
          node.view->disk != identity::Disk::kIntact)
        continue;
      KIWI_ASSIGN_OR_RETURN(start.users, nodes.Ask(node.address, shards::kReadShared));
    }
  }
  return std::optional(std::move(start));
}

}  // namespace kiwi::recovery
