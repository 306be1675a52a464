#include "cluster/shards/shared/distributor.h"

#include <spdlog/fmt/fmt.h>

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "base/fields.h"
#include "base/log.h"
#include "commands/core/command.h"
#include "commands/core/server_view.h"
#include "commands/shared_state.h"
#include "engine/errors.h"
#include "engine/internal_write.h"
#include "net/resp/reply_writer.h"
#include "raft/node/node.h"

namespace kiwi::shards {
namespace {

constexpr uint32_t kOnServingLeader = rpc::kLeaderOnly | rpc::kNeedsCheckIn;
constexpr rpc::Method<commands::SharedChange, SharedChangeReply> kChange{"shared.change", 10s,
                                                                         kOnServingLeader};
// Returns the shards that may lack a version.
constexpr rpc::Method<uint64_t, std::vector<ShardId>> kLacking{"shared.lacking", 1s,
                                                               kOnServingLeader};
// Returns the shard's resulting version. A copy of version 0 only asks for it. A shard that has not
// checked in refuses the copy, because the higher version would hide that its disks are outdated.
constexpr rpc::Method<SharedCopy, uint64_t> kCopy{"shared.copy", 1s, kOnServingLeader};

// --- ChangeForwarder ---

// The timeout for each wait until other shards, or this node, have applied a change. It is long
// enough for an election.
constexpr int64_t kWaitMs = 4000;
constexpr auto kQuestionPauseMax = 50ms;

commands::SharedOutcome FailedChange(std::string_view error) {
  commands::SharedOutcome outcome;
  resp::ReplyWriter(&outcome.reply, 2).Error(error);
  return outcome;
}

}  // namespace

commands::SharedOutcome ChangeForwarder::Change(const commands::SharedChange& change) {
  // First check that the leader of shard 1 answers. If it is down, the client then learns that
  // nothing was changed, whereas an unanswered change would have an unknown outcome.
  if (const Status reached = AwaitFirstShard(); !reached.ok()) {
    return FailedChange(fmt::format(
        "ERR nothing was changed, because shard 1, which holds users, functions and settings, "
        "cannot be reached: {}",
        reached.message()));
  }
  const Result<SharedChangeReply> applied = local_.CallLeader(kFirstShard, kChange, change);
  if (!applied.ok()) {
    const StatusCode code = applied.status().code();
    if (code == StatusCode::kUnknownOutcome || code == StatusCode::kSerialization ||
        code == StatusCode::kUnavailable) {
      return FailedChange(engine::ProposalErrorText(raft::ProposalError::kUnknown));
    }
    return FailedChange(fmt::format("ERR nothing was changed: {}", applied.status().message()));
  }
  if (applied->reply.starts_with('-')) {
    // A client that is told that an index or a library exists may use it at once, on any node.
    AwaitDistribution(applied->version);
    AwaitOwnNode(applied->version);
    return {.reply = applied->reply, .incomplete = {}};
  }
  if (applied->reply.empty()) {
    if (AwaitOwnNode(applied->version)) return {};
    return FailedChange("ERR nothing was changed, because this node's users are out of date");
  }

  std::string lacking = AwaitShards(applied->version);
  if (lacking.empty() && !AwaitOwnNode(applied->version)) lacking = "this node";
  if (lacking.empty()) return {.reply = applied->reply, .incomplete = {}};
  return {.reply = applied->reply,
          .incomplete =
              "ERR the change is stored and will reach all shards, but is not yet "
              "confirmed by " +
              lacking};
}

void ChangeForwarder::AwaitDistribution(uint64_t version) {
  if (version <= awaited_version_) return;
  AwaitShards(version);
  awaited_version_ = version;
}

Status ChangeForwarder::AwaitFirstShard() {
  Status status;
  local_.After(kWaitMs).Poll(
      [&] {
        status = local_.CallLeader(kFirstShard, kLacking, 0).status();
        return status.ok();
      },
      {500us, kQuestionPauseMax});
  return status;
}

std::string ChangeForwarder::AwaitShards(uint64_t version) {
  const auto state = local_.store->state();
  std::vector<ShardId> lacking;
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id != kFirstShard) lacking.push_back(shard.id);
  }
  local_.After(kWaitMs).Poll(
      [&] {
        const auto answer = local_.CallLeader(kFirstShard, kLacking, version);
        if (answer.ok()) lacking = *answer;
        return lacking.empty();
      },
      {500us, kQuestionPauseMax});
  if (lacking.empty()) return {};
  return fmt::format("shard{} {}", lacking.size() > 1 ? "s" : "", fmt::join(lacking, ", "));
}

bool ChangeForwarder::AwaitOwnNode(uint64_t version) {
  return local_.After(kWaitMs).Poll([&] { return local_.store->users_version() >= version; });
}

// --- Distributor ---

namespace {

constexpr int64_t kDistributorTickMs = 100;
constexpr int64_t kSyncTimeoutMs = 1000;
constexpr int64_t kCopyTimeoutMs = 3000;
// The timeout for a copy grows by 1 ms per this many bytes.
constexpr int64_t kCopyBytesPerMs = 1000;
constexpr int64_t kRetryPauseNs = 100'000'000;
// Even an up-to-date shard is polled at this interval, because it may lose the end of its log or be
// restored from a backup.
constexpr int64_t kRecheckPauseNs = 2'000'000'000;

// The size limit for the shared state, which must fit into one request. Changes of up to
// kSmallChangeBytes are exempt, so that ACL users can still be deleted or restricted.
constexpr size_t kStateBytesMax = 32 << 20;
constexpr size_t kSmallChangeBytes = 1024;

}  // namespace

Distributor::Distributor(const LocalShard& local) : local_(local) {
  local_.store->Subscribe([this] { thread_.Wake(); });
  local_.bus->Serve(kChange, std::bind_front(&Distributor::OnChange, this));
  local_.bus->Serve(kCopy, std::bind_front(&Distributor::OnCopy, this));
  local_.bus->Serve(kLacking, std::bind_front(&Distributor::Lacking, this));
}

Status Distributor::Start() {
  return thread_.Start(kDistributorTickMs * 1ms, [this] { Tick(); });
}

void Distributor::OnChange(const commands::SharedChange& change,
                           const rpc::Done<SharedChangeReply>& reply) {
  if (!commands::IsSharedChange(change.args))
    return reply(Status(StatusCode::kInvalidArgument, "the first shard knows no such change"));
  if (const uint64_t level =
          commands::CommandTable::Get().FindByName(change.args[0])->spec->feature_level;
      level > local_.node->feature_level()) {
    return reply(Status(StatusCode::kInvalidArgument,
                        fmt::format("shard 1 is not at feature level {} yet", level)));
  }
  const size_t bytes = Encode(change).size();
  bool too_large = bytes > kSmallChangeBytes;
  {
    MutexLock lock(mu_);
    too_large &= state_bytes_ + bytes > kStateBytesMax;
  }
  if (too_large) {
    return reply(Status(StatusCode::kInvalidArgument,
                        "with shards, users, functions and indexes may take at most 32 MB"));
  }
  engine::InternalWrite::ProposeForUser(
      *local_.node, change.args, change.user, change.user_digest,
      [this, reply](const engine::WriteResult& result) {
        const bool skipped = result.status().code() == StatusCode::kFailedPrecondition;
        std::string text = skipped ? "" : engine::ToResp(result);
        thread_.Wake();
        reply(SharedChangeReply{std::move(text), local_.store->users_version()});
      });
  local_.node->WakeLog();
}

void Distributor::OnCopy(const SharedCopy& copy, const rpc::Done<uint64_t>& reply) {
  const auto done = [this, reply](const Status& status) {
    status.ok() ? reply(local_.store->users_version()) : reply(status);
  };
  if (copy.version <= local_.store->users_version()) return done({});
  local_.store->Propose(commands::MakeSharedCopyCommand(copy.version, copy.state), done);
}

std::vector<ShardId> Distributor::Lacking(uint64_t version) const {
  const auto state = local_.store->state();
  std::vector<ShardId> lacking;
  MutexLock lock(mu_);
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id == kFirstShard) continue;
    const auto peer = peers_.find(shard.id);
    if (peer == peers_.end() || peer->second.confirmed < version) lacking.push_back(shard.id);
  }
  return lacking;
}

void Distributor::Tick() {
  const auto state = local_.store->state();
  const bool leads = state->id == kFirstShard && local_.node->is_leader() && local_.serves();
  {
    MutexLock lock(mu_);
    std::erase_if(peers_, [&](const auto& peer) {
      return !peer.second.calling && (!leads || state->directory.Find(peer.first) == nullptr);
    });
  }
  if (!leads || !RenewSnapshot()) return;
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id != kFirstShard) Visit(shard.id);
  }
}

// Brings snapshot_ up to date. Returns false if the shared state is incomplete or not yet durable.
bool Distributor::RenewSnapshot() {
  if (snapshot_.version == local_.store->users_version()) return true;
  const SharedCopy copy = local_.ReadShared();
  if (copy.version == 0 || !local_.AwaitSynced(kSyncTimeoutMs).ok()) return false;
  snapshot_ = copy;
  MutexLock lock(mu_);
  state_bytes_ = copy.state.size();
  return true;
}

// Sends the shared state to the shard if the shard's copy is outdated. Otherwise polls the shard's
// version.
void Distributor::Visit(ShardId shard) {
  bool sends = false;
  {
    MutexLock lock(mu_);
    Peer& peer = peers_[shard];
    sends = peer.version && *peer.version < snapshot_.version;
    if (peer.calling || (!sends && local_.clock->MonotonicNs() < peer.next_call_ns)) return;
    peer.calling = true;
  }
  const auto done = std::bind_front(&Distributor::OnAnswer, this, shard, sends);
  if (!sends) return local_.router->Call(shard, kCopy, {}, done);
  const int64_t timeout_ms = kCopyTimeoutMs + std::ssize(snapshot_.state) / kCopyBytesPerMs;
  local_.router->Call(shard, kCopy.Within(timeout_ms * 1ms), snapshot_, done);
}

void Distributor::OnAnswer(ShardId shard, bool sent, const Result<uint64_t>& version) {
  MutexLock lock(mu_);
  Peer& peer = peers_[shard];
  KIWI_DCHECK(peer.calling, "an answer arrived, but no call is in flight");
  peer.calling = false;
  peer.version = version.ok() ? std::optional(*version) : std::nullopt;
  // Wait longer before retrying a refused copy, because each attempt adds an entry to the shard's
  // log.
  const bool refused = sent && version.status().code() == StatusCode::kInvalidArgument;
  peer.next_call_ns =
      local_.clock->MonotonicNs() + (version.ok() || refused ? kRecheckPauseNs : kRetryPauseNs);
  if (version.ok()) {
    peer.confirmed = *version;
    thread_.Wake();
  }
  if (sent && !std::exchange(peer.failing, !version.ok()) && !version.ok()) {
    KIWI_LOG(kWarn,
             "cannot copy users, functions and settings to a shard, trying again shard={} "
             "error=\"{}\"",
             shard, version.status().message());
  }
}

}  // namespace kiwi::shards
