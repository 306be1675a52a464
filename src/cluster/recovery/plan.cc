#include "cluster/recovery/plan.h"

#include <algorithm>
#include <iterator>
#include <set>
#include <tuple>
#include <utility>

#include "cluster/shards/log/shard_state.h"
#include "commands/acl/file_record.h"
#include "commands/shared_state.h"

namespace kiwi::recovery {
namespace {

using identity::Source;

const identity::Surveyed* FindSourceOfUsers(const ClusterSurvey& cluster, const JobContext& context,
                                            bool own_log, bool sharded,
                                            const identity::RecoveryPlan& plan) {
  const identity::NodeView& donor = *plan.initial_members.front().view;
  const identity::Surveyed* const holder =
      FindNewestUsers(cluster, own_log ? donor.self.id : raft::kNoNode);
  if (holder == nullptr) return nullptr;
  const identity::NodeView& view = *holder->view;
  if (own_log && donor.disk == identity::Disk::kIntact && view.self == donor.self) return nullptr;
  // Skip the version comparison below if the backup is from another cluster, or if the cluster has
  // shards. With shards, the command from MakeKeepUsersCommand compares the ACL versions itself.
  if (sharded || context.IsForeign(plan.record.membership)) return holder;
  // Keep a backup's ACL users if they are newer than the node's. Raft terms are not compared,
  // because a node that starts from an outdated disk still raises its term.
  const auto is_newer = [&view](const SourceFile& file) {
    return std::tie(file.meta.membership.generation, file.meta.index) >
           std::tie(view.membership.generation, view.users_index);
  };
  return std::ranges::any_of(context.files, is_newer) ? nullptr : holder;
}

// Returns the write that loads the ACL file, or no words unless all nodes have the same one.
std::vector<std::string> ReadCommonUsersFile(identity::Nodes& nodes, const ClusterSurvey& cluster) {
  std::set<std::vector<std::string>> files;
  for (const auto& [id, group] : cluster.groups) {
    for (const identity::Surveyed& node : group.nodes) {
      if (!node.view) continue;
      auto file = nodes.Ask(node.address, identity::kReadUsersFile);
      if (!file.ok() || file->empty()) return {};
      files.insert(*std::move(file));
    }
  }
  return files.size() == 1 ? *files.begin() : std::vector<std::string>();
}

// Returns the shards that a power cut has stopped until shard 1 has a leader again. Their state
// cannot change before that, so shard 1 recovers without waiting for them.
std::vector<shards::ShardId> ListStoppedShards(identity::Nodes& nodes,
                                               const ClusterSurvey& cluster) {
  std::vector<shards::ShardId> stopped;
  for (const auto& [id, group] : cluster.groups) {
    if (identity::MayRecoverAutomatically(group.nodes) ||
        identity::AwaitsFirstShard(nodes, group.nodes, group.known.generation))
      stopped.push_back(id);
  }
  return stopped;
}

Status CheckSlots(const identity::RecoveryRequest& request, const SlotFacts& agreed,
                  const SlotFacts& now) {
  if (request.source == Source::kFile && request.staged.empty())
    return {StatusCode::kFailedPrecondition, "its file still lacks the surviving data"};
  if (request.source == Source::kFile ? now == agreed
                                      : (agreed.owned - agreed.held).Contains(now.owned - now.held))
    return {};
  return {StatusCode::kFailedPrecondition, "slots have moved since the plan was made"};
}

}  // namespace

bool JobContext::IsForeign(const raft::Membership& group) const {
  return !files.empty() && files.front().meta.membership.cluster_id != group.cluster_id;
}

Result<ShardStart> PlanStart(identity::Nodes& nodes, const ClusterSurvey& cluster,
                             const JobContext& context, Source source,
                             const identity::RecoveryPlan& plan) {
  const raft::Membership& group = plan.record.membership;
  const bool own_log = source == Source::kSurvivors;
  const Survivor survivor = FindSurvivor(
      std::span(plan.initial_members).first(own_log ? 1 : plan.initial_members.size()));
  ShardStart start;
  KIWI_ASSIGN_OR_RETURN(start.generation, PlanShardStart(nodes, cluster, group, context.lost));
  start.slots = {.owned = start.generation ? start.generation->directory.slots.SlotsOf(group.shard)
                                           : shards::SlotSet::All(),
                 .held = own_log && !start.generation ? shards::SlotSet::All() : survivor.slots,
                 .arriving = survivor.arriving};
  start.users = FindSourceOfUsers(cluster, context, own_log, start.generation.has_value(), plan);
  return start;
}

Result<std::vector<std::vector<std::string>>> PlanFirstCommands(identity::Nodes& nodes,
                                                                const JobContext& context,
                                                                const raft::Membership& group,
                                                                const ShardStart& start) {
  const bool first = group.shard == shards::kFirstShard;
  // Carry over the newest shared state (ACL users, functions and settings), except when shard 1
  // restores a backup of another cluster. In that case the backup's functions are kept, and its
  // users are added to the existing ones.
  const bool adds_users = first && context.IsForeign(group);
  std::vector<std::vector<std::string>> logged;
  if (start.generation && start.generation->users.version != 0 && !adds_users) {
    const shards::SharedCopy& shared = start.generation->users;
    logged.push_back(commands::MakeSharedCopyCommand(shared.version, shared.state));
  }
  if (start.users != nullptr && context.new_users.empty()) {
    const Address& holder = start.users->address;
    Result<std::string> users = nodes.Ask(holder, identity::kReadUsers);
    KIWI_RETURN_IF_ERROR(
        users.status().WithContext("cannot read the users of " + holder.ToString()));
    logged.push_back(commands::MakeKeepUsersCommand(*std::move(users), adds_users));
  }
  if (start.generation) logged.push_back(commands::MakeGenerationCommand(*start.generation));
  if (first) logged.insert(logged.end(), context.new_users.begin(), context.new_users.end());
  return logged;
}

Status PrepareRecord(identity::Nodes& nodes, const identity::Job& job, size_t index,
                     identity::RecoveryPlan& plan) {
  std::optional<JobContext> context = Decode<JobContext>(job.context);
  if (!context || context->slots.size() != job.parts.size())
    return {StatusCode::kFailedPrecondition, "the job is malformed"};
  const identity::RecoveryRequest& request = job.parts[index].request;
  // ReadUsers is called for its side effect: the surviving node applies its whole log, so that the
  // surveys below see the latest ACL and slot changes.
  if (const identity::Surveyed* const survivor = FindSurvivor(plan.initial_members).node;
      survivor != nullptr && request.source == Source::kFile) {
    KIWI_RETURN_IF_ERROR(nodes.Ask(survivor->address, identity::kReadUsers).status());
  }
  std::vector<Address> contacts = context->contacts;
  for (const identity::JobPart& part : job.parts) contacts.push_back(part.nodes.front());
  KIWI_ASSIGN_OR_RETURN(const ClusterSurvey cluster,
                        SurveyCluster(nodes, contacts, context->files, context->newcomers_shard));
  // The power may have failed in further shards since the plan was made.
  if (identity::IsPowerCutJob(job) && plan.record.membership.shard == shards::kFirstShard)
    std::ranges::copy(ListStoppedShards(nodes, cluster), std::back_inserter(context->lost));
  KIWI_ASSIGN_OR_RETURN(const ShardStart start,
                        PlanStart(nodes, cluster, *context, request.source, plan));
  KIWI_RETURN_IF_ERROR(CheckSlots(request, context->slots[index], start.slots));
  KIWI_ASSIGN_OR_RETURN(plan.record.commands,
                        PlanFirstCommands(nodes, *context, plan.record.membership, start));
  // Nodes whose configuration says nothing about users, such as standbys, must not remove those
  // that the files of the lost nodes defined.
  const raft::Membership& group = plan.record.membership;
  const auto sets_users = [](const identity::Surveyed& node) {
    return node.view->peers.sets_users;
  };
  if (!job.automatic && group.shard == shards::kFirstShard &&
      group.FeatureLevel() >= keyspace::kLevelOfVersion14 &&
      std::ranges::none_of(plan.initial_members, sets_users)) {
    plan.record.commands.push_back(acl::MakeRecordUsersCommand(acl::RecordMode::kForget, {}));
  }
  if (!job.automatic || request.source != Source::kNothing || start.users == nullptr) return {};

  // A cache that heals by itself must work without an operator. Shards share these anyway.
  if (!start.generation) {
    KIWI_ASSIGN_OR_RETURN(std::string definitions,
                          nodes.Ask(start.users->address, identity::kReadDefinitions));
    if (!definitions.empty())
      plan.record.commands.push_back(commands::MakeKeepDefinitionsCommand(std::move(definitions)));
  }
  // The survivors may have missed an ACL LOAD, which a shard that serves would know of.
  const bool any_serves =
      std::ranges::any_of(cluster.groups, [](const auto& item) { return item.second.Serves(); });
  if (plan.record.membership.shard == shards::kFirstShard && !any_serves) {
    std::vector<std::string> load = ReadCommonUsersFile(nodes, cluster);
    if (!load.empty()) plan.record.commands.push_back(std::move(load));
  }
  return {};
}

Result<identity::Job> PlanAutomaticJob(identity::Nodes& nodes, const identity::NodeView& self,
                                       identity::Entropy entropy) {
  const Status needs_operator(StatusCode::kBusy, "more than unsynced writes may be lost");
  const shards::ShardId own = self.membership.shard;
  JobContext context = {.contacts = {identity::AddressOf(self.self)}};
  // Ask this node's shard first, because most shards without a leader only lack a member.
  if (!identity::MayRecoverAutomatically(identity::SurveyGroup(nodes, context.contacts, {})))
    return needs_operator;
  KIWI_ASSIGN_OR_RETURN(const ClusterSurvey cluster,
                        SurveyCluster(nodes, context.contacts, {}, shards::kNoShard));
  std::vector<shards::ShardId> recovered;
  for (const auto& [id, group] : cluster.groups) {
    if (identity::MayRecoverAutomatically(group.nodes) &&
        (id == own || (own == shards::kFirstShard && !identity::HoldsJob(nodes, group.nodes))))
      recovered.push_back(id);
  }
  if (std::ranges::count(recovered, own) == 0) return needs_operator;
  context.lost = own == shards::kFirstShard ? ListStoppedShards(nodes, cluster) : recovered;

  identity::Job job = {.title = "the automatic recovery after a power cut", .automatic = true};
  for (const shards::ShardId id : recovered) {
    const Group& group = cluster.groups.at(id);
    // Without a time, the new generation only just outranks the old one. So it cannot fence a
    // generation that an operator has started elsewhere while these machines were down.
    const identity::RecoveryRequest request = {.group = group.known, .time_s = 0};
    KIWI_ASSIGN_OR_RETURN(const identity::RecoveryPlan plan,
                          identity::PlanRecovery(request, group.nodes, entropy));
    KIWI_ASSIGN_OR_RETURN(const ShardStart start,
                          PlanStart(nodes, cluster, context, request.source, plan));
    // If another shard lists a later generation, these disks are an older copy.
    const identity::NodeView& donor = *plan.initial_members.front().view;
    if (donor.disk != identity::Disk::kIntact || donor.membership.generation != plan.ended ||
        !start.slots.held.Contains(start.slots.owned))
      return needs_operator;
    const std::vector<raft::NodeId>& voters = donor.membership.voters;
    if (id == own && self.membership.voters.empty() && voters.front() != self.self.id)
      return Status(StatusCode::kBusy, "another voter plans the recovery");
    // One or two voters may be copies from when the cluster was growing, and the members that they
    // do not reach may have become its quorum since.
    if (voters.size() < 3 && (!plan.absent.empty() || plan.initial_members.size() == 1))
      return needs_operator;
    identity::JobPart& part = job.parts.emplace_back(identity::MakePart(request, plan));
    for (size_t i = 0; i < part.nodes.size(); ++i) {
      KIWI_RETURN_IF_ERROR(
          identity::SurveyRestart(nodes, part.nodes[i], /*needs_keys=*/true).status());
      part.nodes[i] = identity::AddressOf(plan.initial_members[i].view->self);
    }
    context.slots.push_back(start.slots);
  }
  job.context = Encode(context);
  return job;
}

}  // namespace kiwi::recovery
