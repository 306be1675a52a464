#include "cluster/shards/directory/directory_service.h"

#include <algorithm>
#include <functional>
#include <memory>
#include <numeric>
#include <optional>
#include <tuple>
#include <utility>
#include <variant>
#include <vector>

#include "base/fields.h"
#include "base/host.h"
#include "base/log.h"
#include "base/random.h"
#include "cluster/shards/core/check_in.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/acl/users.h"
#include "commands/shared_state.h"
#include "engine/internal_write.h"
#include "raft/identity/admission.h"
#include "raft/node/node.h"

namespace kiwi::shards {

// --- Reporter ---

namespace {

constexpr int64_t kReporterTickMs = 100;
constexpr rpc::Method<Report, ReportReply> kReport{"directory.report", kReportPeriodMs * 1ms,
                                                   rpc::kLeaderOnly};
// A new leader sends its report to all nodes of the other shards.
constexpr rpc::Method<Report> kAnnounce{"directory.announce", kReportPeriodMs * 1ms};

}  // namespace

Reporter::Reporter(const LocalShard& local, const membership::Roster* roster,
                   std::function<void()> on_changes)
    : local_(local), roster_(*roster), on_changes_(std::move(on_changes)) {
  local_.store->Subscribe([this] { thread_.Wake(); });
  // Until the announcement arrives, the other shards name the former leader. A client that believes
  // them closes its connection to the new one, and node-redis fails the commands in flight.
  local_.node->SetLeaderCallback([this] { thread_.Wake(); });
  local_.bus->Serve(kReport, std::bind_front(&Reporter::OnReport, this));
  local_.bus->Serve(kAnnounce, std::bind_front(&Reporter::OnAnnouncement, this));
}

Status Reporter::Start() {
  return thread_.Start(kReporterTickMs * 1ms, [this] { Tick(); });
}

std::vector<ShardSummary> Reporter::Summaries(const Directory& directory) const {
  MutexLock lock(mu_);
  return exchange_.table().List(directory, local_.NowMs());
}

std::vector<ReceivedReport> Reporter::Reports() const {
  MutexLock lock(mu_);
  return exchange_.Reports(local_.NowMs());
}

int64_t Reporter::FirstShardSilenceMs() const {
  MutexLock lock(mu_);
  return first_shard_heard_ms_ ? local_.NowMs() - *first_shard_heard_ms_ : 0;
}

std::vector<DirectoryChange> Reporter::TakeChanges() {
  MutexLock lock(mu_);
  return exchange_.TakeChanges();
}

void Reporter::Tick() {
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (!state->sharded()) return;
  if (reported_ == nullptr || local_.node->leader() != reported_leader_ ||
      local_.serves() != reported_serves_ ||
      local_.NowMs() - refreshed_ms_ >= kReportPeriodMs / 2 ||
      state->migrating() != reported_->migrating() ||
      (state != reported_ && state->directory != reported_->directory)) {
    RefreshOwn(state);
  }
  UpdateRouter(state->directory);

  std::optional<Report> announcement;
  std::vector<ReportExchange::Outgoing> due;
  bool has_changes = false;
  const bool keeps_directory = state->id == kFirstShard && local_.node->is_leader();
  {
    MutexLock lock(mu_);
    if (keeps_directory || !first_shard_heard_ms_) first_shard_heard_ms_ = local_.NowMs();
    announcement = exchange_.TakeAnnouncement();
    due = exchange_.TakeDue(local_.NowMs());
    has_changes = exchange_.has_changes();
  }
  if (announcement) Announce(*announcement, state->directory);
  for (const ReportExchange::Outgoing& outgoing : due) Send(outgoing);
  if (has_changes) on_changes_();
}

void Reporter::RefreshOwn(std::shared_ptr<const ShardState> state) {
  const raft::NodeStatus status = local_.node->GetStatus();
  if (status.leader == status.id) {
    // Other shards act on the directory that a leader reports, so report it only once a majority
    // has synced it and a power failure can no longer undo it.
    if ((synced_ != nullptr && synced_->directory == state->directory) ||
        local_.AwaitSynced(kReportPeriodMs).ok()) {
      synced_ = state;
    }
    if (synced_ == nullptr) return;
    state = synced_;
  }
  const commands::ClusterState roster = roster_.Describe();
  Report own;
  own.shard = state->id;
  own.serves = reported_serves_ = local_.serves();
  own.node = status.id;
  own.term = status.term;
  own.leader = status.leader;
  for (const commands::ClusterNode& node : roster.nodes) {
    if (node.failed) own.failed.push_back(node.node);
  }
  own.keys = CountKeys();
  own.bytes = local_.keyspace->memory_bytes();
  own.migrating = state->migrating();
  own.archived = local_.node->persister().archived() != 0;
  if (vitals_) own.vitals = vitals_();

  reported_ = state;
  reported_leader_ = status.leader;
  refreshed_ms_ = local_.NowMs();
  MutexLock lock(mu_);
  exchange_.SetOwn(std::move(own), state->directory, refreshed_ms_);
}

// Counts this node's keys. If a stripe is locked, reuses its previous count, so that a long command
// does not delay reports.
uint64_t Reporter::CountKeys() {
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock(*local_.keyspace, keyspace::StripeSet::Of(stripe),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (lock.held()) stripe_keys_[stripe] = local_.keyspace->CountKeys(stripe, /*expiring=*/false);
  }
  return std::accumulate(stripe_keys_.begin(), stripe_keys_.end(), uint64_t{0});
}

void Reporter::UpdateRouter(const Directory& directory) {
  for (const ShardSummary& summary : Summaries(directory)) {
    if (summary.ok) local_.router->NoteLeader(summary.id, summary.leader, summary.term);
  }
}

void Reporter::Announce(const Report& report, const Directory& directory) {
  for (const ShardInfo& shard : directory.shards) {
    if (shard.id == report.shard) continue;
    for (const NodeInfo& node : shard.nodes)
      (void)local_.bus->Call({node.address}, kAnnounce, report);
  }
}

void Reporter::Send(const ReportExchange::Outgoing& outgoing) {
  const auto on_reply = [this, to = outgoing.to](Result<ReportReply> reply) {
    MutexLock lock(mu_);
    if (reply && to == kFirstShard) first_shard_heard_ms_ = local_.NowMs();
    exchange_.OnReply(to, reply ? std::optional(*std::move(reply)) : std::nullopt, local_.NowMs());
    thread_.Wake();
  };
  local_.router->Call(outgoing.to, kReport, outgoing.report, on_reply);
}

Result<ReportReply> Reporter::OnReport(Report report) {
  MutexLock lock(mu_);
  std::optional<ReportReply> reply = exchange_.OnReport(std::move(report), local_.NowMs());
  if (!reply || exchange_.has_changes()) thread_.Wake();
  if (!reply) return Status(StatusCode::kBusy, "this node has only just been elected");
  return *std::move(reply);
}

void Reporter::OnAnnouncement(const Report& report) {
  MutexLock lock(mu_);
  exchange_.OnAnnouncement(report, local_.NowMs());
  thread_.Wake();
}

// --- DirectoryService ---

namespace {

// The period can be long, because the reporter wakes the thread whenever there are changes.
constexpr int64_t kDirectoryTickMs = 60'000;

struct AdminRequest {
  Actor actor;
  ShardOrder order;

  static auto Fields(auto& r) { return std::tie(r.actor, r.order); }
};

constexpr rpc::Method<AdminRequest, ShardId> kAdminister{"directory.administer", 20s,
                                                         rpc::kLeaderOnly | rpc::kNeedsCheckIn};
constexpr rpc::Method<ForgetShard> kForget{"directory.forget", 5s,
                                           rpc::kLeaderOnly | rpc::kNeedsCheckIn};

Status Unfit(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

// Returns an error unless every node in `group` is reachable both by clients and by shard 1.
// `first` is the membership of shard 1.
Status CheckReachable(const raft::Membership& group, const raft::Membership& first) {
  const auto loopback = [](const raft::Member& m) { return IsLoopbackAddress(m.raft_host); };
  for (const raft::Member& member : group.members) {
    const std::string node = "the node at " + identity::AddressOf(member).ToString();
    KIWI_RETURN_IF_ERROR(identity::CheckMember(member));
    if (member.ClientPort(/*tls=*/false) == 0)
      return Unfit(node + " has no TCP port to which clients could be sent");
    if (loopback(member) != std::ranges::any_of(first.members, loopback)) {
      return Unfit("either shard 1 or " + node +
                   " announces a loopback address, which the other cannot use: set "
                   "raft.announce-host");
    }
  }
  return {};
}

// Returns the shard that an earlier request has already bootstrapped on these nodes, or nullopt if
// none of the nodes belongs to a shard.
Result<std::optional<ShardInfo>> FindShardOf(std::span<const identity::Surveyed> nodes,
                                             const raft::Membership& first,
                                             const Directory& directory) {
  std::vector<ShardInfo> shards = directory.shards;
  shards.push_back(DescribeShard(first));
  for (const identity::Surveyed& node : nodes) {
    if (node.view && node.view->membership.cluster_id == first.cluster_id && !node.view->fenced())
      shards.push_back(DescribeShard(node.view->membership));
  }
  for (const ShardInfo& shard : shards) {
    const auto belongs = [&shard](const identity::Surveyed& node) {
      const Address at = node.view ? identity::AddressOf(node.view->self) : node.address;
      return std::ranges::count(shard.nodes, at, &NodeInfo::address) != 0;
    };
    const auto member = std::ranges::find_if(nodes, belongs);
    if (member == nodes.end()) continue;
    const std::string belonging = member->address.ToString() + " belongs to " + ShardName(shard.id);
    if (shard.id == kFirstShard || !std::ranges::all_of(nodes, belongs)) return Unfit(belonging);
    const auto uninitialized = [](const identity::Surveyed& n) {
      return n.view && n.view->uninitialized();
    };
    if (std::ranges::all_of(nodes, uninitialized))
      return Unfit(belonging +
                   ", which has lost its data; run kiwi-ctl recover to see the options");
    return std::optional(shard);
  }
  return std::optional<ShardInfo>();
}

}  // namespace

DirectoryService::DirectoryService(const LocalShard& local, const membership::Roster* roster)
    : local_(local), reporter_(local, roster, [this] { thread_.Wake(); }) {
  const auto forget = [this](const ForgetShard& change) { return local_.LogDurably(change); };
  local_.bus->Serve(kForget, forget, &thread_);
  const auto administer = [this](const AdminRequest& r) { return Administer(r.order, r.actor); };
  local_.bus->Serve(kAdminister, administer, &thread_);
}

Status DirectoryService::Start() {
  return thread_.Start(kDirectoryTickMs * 1ms, [this] { LogReportedChanges(); });
}

KnownShards DirectoryService::Describe() {
  KnownShards known;
  known.cluster_id = local_.self->group().cluster_id;
  known.state = local_.store->state();
  known.summaries = reporter_.Summaries(known.state->directory);
  return known;
}

Result<ShardId> DirectoryService::Order(const ShardOrder& order) {
  AdminRequest admin = {.order = order};
  if (const auto* const client = engine::ClientWriteScope::Current())
    admin.actor = {client->user().name, client->user().digest};
  Result<ShardId> reply = local_.CallLeader(kFirstShard, kAdminister, admin);
  const StatusCode code = reply.status().code();
  if (reply.ok() || code == StatusCode::kBusy || code == StatusCode::kInvalidArgument) return reply;
  return Status(StatusCode::kBusy,
                "the leader of shard 1, which keeps the directory, does not answer: " +
                    std::string(reply.status().message()));
}

// Logs the directory changes learned from reports. Shard 1 logs none until it has checked in,
// because each change raises the directory version, which could hide that shard 1 is running from
// outdated disks.
void DirectoryService::LogReportedChanges() {
  for (const DirectoryChange& change : reporter_.TakeChanges()) {
    if (!local_.node->is_leader() || (local_.store->state()->id == kFirstShard && !local_.serves()))
      return;
    (void)local_.LogIfNew(change);  // After a failure, later reports bring the change again.
  }
}

// --- Requests of operators ---

Result<ShardId> DirectoryService::Administer(const ShardOrder& order, const Actor& actor) {
  if (!local_.node->is_leader()) return Status(StatusCode::kBusy, "shard 1 has changed its leader");
  if (std::holds_alternative<SwitchBalancer>(order))
    KIWI_RETURN_IF_ERROR(Prepare(/*grows=*/false, actor));
  return std::visit([&](const auto& each) { return Serve(each, actor); }, order);
}

Result<ShardId> DirectoryService::Serve(const DirectoryChange& change, const Actor& actor) {
  KIWI_RETURN_IF_ERROR(local_.LogDurably(change, actor));
  return kNoShard;
}

Status DirectoryService::Prepare(bool grows, const Actor& actor) {
  const size_t shards = local_.store->state()->directory.shards.size();
  if (shards > (grows ? 1 : 0)) return {};
  const raft::Membership group = local_.node->membership();
  KIWI_RETURN_IF_ERROR(CheckReachable(group, group));
  std::vector<Address> members(group.members.size());
  std::ranges::transform(group.members, members.begin(), identity::AddressOf);
  for (const identity::Surveyed& node : identity::Survey(*local_.nodes, members)) {
    const std::string member = "the member at " + node.address.ToString();
    if (node.view && !node.view->peers.cluster_enabled)
      return Unfit(member + " needs cluster-enabled yes");
    if (!grows || (node.view && !node.view->peers.bootstrap)) continue;
    const std::string rule = "before a second shard is added, all members need raft.bootstrap no";
    if (node.view) return Unfit(fmt::format("{}, but {} has it on", rule, member));
    // Return kBusy so that the caller retries, since the member may only be restarting. All initial
    // members of a new cluster restart once, and the cluster starts serving before the last of them
    // is back.
    return {StatusCode::kBusy, fmt::format("{}, but {} does not answer", rule, member)};
  }
  return local_.LogDurably(CreateDirectory{DescribeShard(group)}, actor);
}

// Lists the spare under the address that the spare itself announces, because the shard's members
// and the planner will identify it by that address.
Result<ShardId> DirectoryService::Serve(const ListSpare& order, const Actor& actor) {
  const identity::Surveyed node = identity::Survey(*local_.nodes, {&order.address, 1}).front();
  const std::string refusal = node.view ? WhyNoSpare(*node.view) : node.error;
  if (!refusal.empty()) return Unfit(order.address.ToString() + " cannot be a spare: " + refusal);
  KIWI_RETURN_IF_ERROR(Prepare(/*grows=*/false, actor));
  return Serve(DirectoryChange(ListSpare{identity::AddressOf(node.view->self)}), actor);
}

Result<ShardId> DirectoryService::Serve(const AddShard& order, const Actor& actor) {
  const std::vector<identity::Surveyed> nodes = identity::Survey(*local_.nodes, order.addresses);
  KIWI_ASSIGN_OR_RETURN(
      std::optional<ShardInfo> shard,
      FindShardOf(nodes, local_.node->membership(), local_.store->state()->directory));
  if (!shard) {
    KIWI_ASSIGN_OR_RETURN(const raft::Membership group, Bootstrap(nodes, actor));
    shard = DescribeShard(group);
  }
  KIWI_RETURN_IF_ERROR(Prepare(/*grows=*/true, actor));
  KIWI_RETURN_IF_ERROR(local_.LogDurably(ListShard{*shard}, actor));
  KIWI_LOG(kInfo, "added a shard shard={}", shard->id);
  return shard->id;
}

// Bootstraps a new shard on the uninitialized `nodes`. Checks them all first, because creating the
// directory cannot be undone.
Result<raft::Membership> DirectoryService::Bootstrap(std::span<const identity::Surveyed> nodes,
                                                     const Actor& actor) {
  const raft::Membership first = local_.node->membership();
  const ShardId id = std::max(local_.store->state()->directory.last_id, kFirstShard) + 1;
  const auto entropy = [] { return EntropySeed(); };
  KIWI_ASSIGN_OR_RETURN(identity::JoinToken record,
                        identity::PlanBootstrap(nodes, first.cluster_id, id, entropy));
  KIWI_RETURN_IF_ERROR(CheckReachable(record.membership, first));
  for (const identity::Surveyed& node : nodes) {
    if (const Status fit = identity::CheckToken(*node.view, record); !fit.ok())
      return fit.WithContext(node.address.ToString());
  }
  KIWI_RETURN_IF_ERROR(Prepare(/*grows=*/true, actor));
  KIWI_RETURN_IF_ERROR(local_.LogDurably(ReserveShardId{id}, actor));
  GenerationStart start = {.id = id, .directory = local_.store->state()->directory};
  start.directory.Put(DescribeShard(record.membership));
  start.users = local_.ReadShared();
  KIWI_RETURN_IF_ERROR(local_.SyncChanges());
  record.commands = {commands::MakeSharedCopyCommand(start.users.version, start.users.state),
                     commands::MakeGenerationCommand(start)};
  if (const Status status = identity::Deliver(*local_.nodes, nodes, record); !status.ok())
    return Status(StatusCode::kBusy, std::string(status.message()));
  return record.membership;
}

Result<ShardId> DirectoryService::Serve(const RemoveShard& request, const Actor& actor) {
  const ShardId id = request.shard;
  ShardState state = *local_.store->state();
  const ForgetShard forget = {.shard = id, .directory = state.directory};
  const UnlistShard unlist = {.shard = id, .expected_version = state.directory.version};
  KIWI_RETURN_IF_ERROR(ApplyDirectoryChange(state, unlist));
  // Log a no-op on behalf of the client's ACL user, so that its permissions are checked before
  // other shards act.
  KIWI_RETURN_IF_ERROR(local_.LogDurably(CreateDirectory(), actor));
  if (forget.directory.Find(id) == nullptr) return id;

  for (const ShardInfo& shard : forget.directory.shards) {
    if (shard.id != kFirstShard && (shard.id == id) != request.force)
      KIWI_RETURN_IF_ERROR(AskToForget(shard.id, forget));
  }
  KIWI_RETURN_IF_ERROR(local_.LogDurably(unlist, actor));
  KIWI_LOG(kInfo, "removed a shard shard={} force={}", id, request.force);
  return id;
}

Status DirectoryService::AskToForget(ShardId asked, const ForgetShard& change) {
  Status status = local_.CallLeader(asked, kForget, change).status();
  if (status.ok() || status.code() == StatusCode::kBusy ||
      status.code() == StatusCode::kInvalidArgument) {
    return status;
  }
  const bool may_be_electing = status.code() == StatusCode::kNotLeader;
  return {may_be_electing ? StatusCode::kBusy : StatusCode::kInvalidArgument,
          fmt::format("shard {} cannot confirm that shard {} has no slots ({}){}", asked,
                      change.shard, status.message(),
                      asked == change.shard ? "; if it is lost for good, add FORCE" : "")};
}

}  // namespace kiwi::shards
