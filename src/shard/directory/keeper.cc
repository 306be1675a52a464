#include "shard/directory/keeper.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <variant>

#include "base/log.h"
#include "commands/cluster/shard.h"
#include "keyspace/keyspace.h"
#include "shard/core/codec.h"
#include "shard/directory/log_change.h"
#include "shard/directory/own_shard.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kKeeperTickMs = 60'000;  // The reporter wakes the keeper.
constexpr int64_t kForgetTimeoutMs = 5000;

Status MalformedRequest() { return {StatusCode::kInvalidArgument, "the request is malformed"}; }

}  // namespace

Keeper::Keeper(const LocalShard& local, commands::ClusterView* cluster, Reporter* reporter,
               std::function<bool()> accepts_invitations)
    : local_(local),
      cluster_(*cluster),
      waiter_(*local.waiter),
      reporter_(*reporter),
      accepts_invitations_(std::move(accepts_invitations)) {
  local_.bus->Handle(
      Method::kInvite,
      [this](const std::string& request, const Bus::Reply& reply) { OnInvitation(request, reply); },
      Bus::Access::kOpen);
  local_.router->HandleOnLeader(
      Method::kForget, [this](const std::string& request, const Bus::Reply& reply) {
        thread_.Answer(reply, [this, request] { return Forget(request); });
      });
  local_.router->HandleOnLeader(
      Method::kAdminister, [this](const std::string& request, const Bus::Reply& reply) {
        thread_.Answer(reply, [this, request] { return Administer(request); });
      });
}

Status Keeper::Start() {
  return thread_.Start("kiwi-directory", kKeeperTickMs, [this] { LogReportedChanges(); });
}

ShardInfo Keeper::OwnShard() const {
  return DescribeOwnShard(local_.store->state()->id, local_.node->membership(),
                          cluster_.Describe());
}

void Keeper::LogReportedChanges() {
  for (const DirectoryChange& change : reporter_.TakeChanges()) {
    if (!local_.node->is_leader()) return;
    const std::shared_ptr<const ShardState> before = local_.store->state();
    ShardState after = *before;
    if (!ApplyDirectoryChange(after, change).ok() || after == *before) continue;
    (void)LogChange(waiter_, change);  // A change that gets lost is reported again.
  }
}

// --- requests of other nodes ---

void Keeper::OnInvitation(const std::string& request, const Bus::Reply& reply) {
  const std::optional<Invitation> invitation = Decode<Invitation>(request);
  if (!invitation) return reply(MalformedRequest());
  if (invitation->join)
    return thread_.Answer(reply, [this, invitation] { return Join(*invitation); });
  // The keeper's thread may be the one that waits for this reply, so the reporter's thread answers.
  reporter_.Answer(reply, [this] { return Encode(DescribeCandidate()); });
}

Candidate Keeper::DescribeCandidate() const {
  const std::shared_ptr<const ShardState> state = local_.store->state();
  Candidate own = {.node = local_.node->id(),
                   .leader = local_.node->leader(),
                   .deployment = state->directory.deployment,
                   .shard = OwnShard(),
                   .accepts_invitations = accepts_invitations_()};
  own.shard.id = state->id;
  if (state->sharded()) return own;
  keyspace::StripeSet all;
  all.AddAll();
  const keyspace::StripeLock lock(*local_.keyspace, all, keyspace::LockMode::kShared);
  const StoredKeys keys = commands::FindStoredKeys(*local_.keyspace);
  own.has_keys = keys.in_first_database || keys.in_other_databases;
  return own;
}

Result<std::string> Keeper::Join(const Invitation& invitation) {
  if (invitation.cluster_id != local_.node->membership().cluster_id || !local_.node->is_leader())
    return Status(StatusCode::kBusy, "the leader of the cluster has changed");
  const bool joins = !local_.store->state()->sharded();
  if (joins && !accepts_invitations_())
    return Status(StatusCode::kInvalidArgument, "raft.accept-invitations is no on its leader");
  KIWI_RETURN_IF_ERROR(LogChangeDurably(waiter_, *invitation.join));
  const Candidate own = DescribeCandidate();
  if (joins)
    KIWI_LOG(kInfo, "became a shard shard={} sharded_cluster={}", own.shard.id, own.deployment);
  return Encode(own);
}

Result<std::string> Keeper::Forget(const std::string& request) {
  const std::optional<ForgetShard> change = Decode<ForgetShard>(request);
  if (!change) return MalformedRequest();
  KIWI_RETURN_IF_ERROR(LogChangeDurably(waiter_, *change));
  return std::string();
}

Result<std::string> Keeper::Administer(const std::string& request) {
  const std::optional<AdminRequest> admin = Decode<AdminRequest>(request);
  if (!admin || local_.store->state()->id != kFirstShard) return MalformedRequest();
  if (!local_.node->is_leader()) return Status(StatusCode::kBusy, "shard 1 has changed its leader");
  return std::visit([this](const auto& one) { return Serve(one); }, *admin);
}

// --- requests of operators ---

Result<std::string> Keeper::Serve(const DirectoryChange& change) {
  KIWI_RETURN_IF_ERROR(LogChangeDurably(waiter_, change));
  return std::string();
}

Result<std::string> Keeper::Serve(const AddShard& request) {
  const Address& address = request.address;
  const auto directory = [this] { return local_.store->state()->directory; };
  KIWI_ASSIGN_OR_RETURN(Candidate candidate, ExamineCandidate(waiter_, address, directory()));
  const Address leader = candidate.shard.FindNode(candidate.leader)->address;
  // The invitation carries a directory that a majority has on its disks.
  const auto invite = [&](ShardId id, const DirectoryChange& change) -> Result<Candidate> {
    KIWI_RETURN_IF_ERROR(LogChange(waiter_, change));
    const JoinDeployment join = {.shard = id, .directory = directory()};
    KIWI_RETURN_IF_ERROR(SyncChanges(waiter_));
    return Invite(waiter_, leader, {.cluster_id = candidate.shard.cluster_id, .join = join});
  };

  if (candidate.deployment == 0) {
    const ShardId next = directory().last_id + 1;
    KIWI_ASSIGN_OR_RETURN(candidate, invite(next, ReserveShardId{next}));
  }
  const ShardInfo& shard = candidate.shard;
  KIWI_RETURN_IF_ERROR(CheckReplaceable(shard, directory()));
  // The second invitation tells the shard that it is listed, so that it accepts slots at once.
  KIWI_RETURN_IF_ERROR(invite(shard.id, ListShard{shard}).status());
  KIWI_LOG(kInfo, "added a shard shard={} address={}", shard.id, address.ToString());
  return Encode(shard.id);
}

Status Keeper::CheckReplaceable(const ShardInfo& shard, const Directory& directory) const {
  const ShardInfo* const listed = directory.Find(shard.id);
  const auto runs = [&shard](const ShardSummary& other) {
    return other.id == shard.id && other.ok;
  };
  if (shard.id != kFirstShard && (listed == nullptr || listed->cluster_id == shard.cluster_id ||
                                  std::ranges::none_of(reporter_.Summaries(directory), runs))) {
    return {};
  }
  return {StatusCode::kInvalidArgument,
          fmt::format("the cluster is a copy of shard {}, which is still running", shard.id)};
}

Result<std::string> Keeper::Serve(const RemoveShard& request) {
  const ShardId id = request.shard;
  ShardState state = *local_.store->state();
  const ForgetShard forget = {.shard = id, .directory = state.directory};
  const UnlistShard unlist = {.shard = id, .expected_version = state.directory.version};
  KIWI_RETURN_IF_ERROR(ApplyDirectoryChange(state, unlist));
  KIWI_RETURN_IF_ERROR(SyncChanges(waiter_));
  if (forget.directory.Find(id) == nullptr) return std::string();

  for (const ShardInfo& shard : forget.directory.shards) {
    if (shard.id != kFirstShard && (shard.id == id) != request.force)
      KIWI_RETURN_IF_ERROR(AskToForget(shard.id, forget));
  }
  KIWI_RETURN_IF_ERROR(LogChangeDurably(waiter_, unlist));
  KIWI_LOG(kInfo, "removed a shard shard={} force={}", id, request.force);
  return std::string();
}

Status Keeper::AskToForget(ShardId asked, const ForgetShard& change) {
  Status status =
      waiter_.CallLeader(asked, Method::kForget, Encode(change), kForgetTimeoutMs).status();
  if (status.ok() || status.code() == StatusCode::kBusy ||
      status.code() == StatusCode::kInvalidArgument) {
    return status;
  }
  return {StatusCode::kInvalidArgument,
          fmt::format("shard {} cannot confirm that shard {} has no slots ({}){}", asked,
                      change.shard, status.message(),
                      asked == change.shard ? "; if it is lost for good, add FORCE" : "")};
}

}  // namespace kiwi::shard
