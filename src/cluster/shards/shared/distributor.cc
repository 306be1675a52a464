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
#include "keyspace/feature_level.h"
#include "net/resp/reply_writer.h"
#include "raft/node/node.h"
#include "request/errors.h"
#include "request/internal_write.h"

namespace kiwi::shards {
namespace {

// The messages by which shards share their state (docs/formats.md, "Shards"):
// - Method::kSharedChange takes a commands::SharedChange, and replies with a SharedChangeReply.
// - Method::kSharedLacking takes a version, and replies with the shards that may lack it.
// - Method::kSharedCopy takes a SharedCopy, and replies with the shard's resulting version. A copy
//   of version 0 only asks for the version.
struct SharedChangeReply {
  std::string reply;  // Empty if the change was skipped because the client's ACL user has changed.
  uint64_t version = 0;  // The version on shard 1 after the change.

  static auto Fields(auto& r) { return std::tie(r.reply, r.version); }
};

// --- ChangeForwarder ---

// The timeout for each wait until other shards, or this node, have applied a change. It is long
// enough for an election.
constexpr int64_t kWaitMs = 4000;
constexpr int64_t kQuestionTimeoutMs = 1000;
constexpr int64_t kQuestionPauseMsMax = 50;
constexpr int64_t kChangeTimeoutMs = 10'000;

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
  const Result<SharedChangeReply> applied =
      DecodeMessage<SharedChangeReply>(local_.waiter->CallLeader(kFirstShard, Method::kSharedChange,
                                                                 Encode(change), kChangeTimeoutMs));
  if (!applied.ok()) {
    const StatusCode code = applied.status().code();
    if (code == StatusCode::kNetwork || code == StatusCode::kSerialization ||
        code == StatusCode::kUnavailable) {
      return FailedChange(request::ProposalErrorText(raft::ProposalError::kUnknown));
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
  local_.waiter->Poll(kWaitMs, kQuestionPauseMsMax, [&] {
    const Result<std::vector<ShardId>> answer = AskLacking(0);
    status = answer.ok() ? Status() : answer.status();
    return status.ok();
  });
  return status;
}

std::string ChangeForwarder::AwaitShards(uint64_t version) {
  const auto state = local_.store->state();
  std::vector<ShardId> lacking;
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id != kFirstShard) lacking.push_back(shard.id);
  }
  local_.waiter->Poll(kWaitMs, kQuestionPauseMsMax, [&] {
    if (const auto answer = AskLacking(version); answer.ok()) lacking = *answer;
    return lacking.empty();
  });
  if (lacking.empty()) return {};
  return fmt::format("shard{} {}", lacking.size() > 1 ? "s" : "", fmt::join(lacking, ", "));
}

bool ChangeForwarder::AwaitOwnNode(uint64_t version) {
  return local_.waiter->Poll(kWaitMs, 1, [&] { return local_.store->users_version() >= version; });
}

Result<std::vector<ShardId>> ChangeForwarder::AskLacking(uint64_t version) {
  return DecodeMessage<std::vector<ShardId>>(local_.waiter->CallLeader(
      kFirstShard, Method::kSharedLacking, Encode(version), kQuestionTimeoutMs));
}

// --- Distributor ---

namespace {

constexpr int64_t kDistributorTickMs = 100;
constexpr int64_t kSyncTimeoutMs = 1000;
constexpr int64_t kStampTimeoutMs = 1000;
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
  local_.bus->HandleOnLeader(
      Method::kSharedChange,
      [this](const std::string& request, const Bus::Reply& reply) { OnChange(request, reply); });
  local_.bus->HandleOnLeader(
      Method::kSharedCopy,
      [this](const std::string& request, const Bus::Reply& reply) { OnCopy(request, reply); });
  local_.bus->HandleOnLeader(
      Method::kSharedLacking, [this](const std::string& request, const Bus::Reply& reply) {
        if (!local_.serves()) return reply(local_.CheckServes());
        const Result<uint64_t> version = DecodeMessage<uint64_t>(request);
        version.ok() ? reply(Encode(Lacking(*version))) : reply(version.status());
      });
}

Status Distributor::Start() {
  return thread_.Start("kiwi-shared", kDistributorTickMs, [this] { Tick(); });
}

void Distributor::OnChange(const std::string& request, const Bus::Reply& reply) {
  const auto change = DecodeMessage<commands::SharedChange>(request);
  if (!change.ok() || !commands::IsSharedChange(change->args))
    return reply(Status(StatusCode::kInvalidArgument, "the first shard knows no such change"));
  if (!local_.serves()) return reply(local_.CheckServes());
  if (const uint64_t level =
          commands::CommandTable::Get().FindByName(change->args[0])->spec->feature_level;
      level > local_.node->feature_level()) {
    return reply(Status(StatusCode::kInvalidArgument,
                        fmt::format("shard 1 is not at feature level {} yet", level)));
  }
  bool too_large = request.size() > kSmallChangeBytes;
  {
    MutexLock lock(mu_);
    too_large &= state_bytes_ + request.size() > kStateBytesMax;
  }
  if (too_large) {
    return reply(Status(StatusCode::kInvalidArgument,
                        "with shards, users, functions and indexes may take at most 32 MB"));
  }
  request::InternalWrite::ProposeForUser(
      *local_.node, change->args, change->user, change->user_digest,
      [this, reply](const request::WriteResult& result) {
        const bool skipped = result.status().code() == StatusCode::kFailedPrecondition;
        std::string text = skipped ? "" : request::ToResp(result);
        thread_.Wake();
        reply(Encode(SharedChangeReply{std::move(text), local_.store->users_version()}));
      });
  local_.node->WakeLog();
}

// Logs a newer copy of the shared state, and replies with this shard's version. A shard that has
// not checked in refuses the copy, because adopting the higher version would hide that its disks
// are outdated.
void Distributor::OnCopy(const std::string& request, const Bus::Reply& reply) {
  const Result<SharedCopy> copy = DecodeMessage<SharedCopy>(request);
  if (!copy.ok()) return reply(copy.status());
  // A shard skips the search indexes of a copy until its nodes are upgraded. It then reports an
  // older version, so that it gets the copy again.
  const auto version = [this, has_indexes = copy->has_indexes] {
    const uint64_t applied = local_.store->users_version();
    const bool skipped = has_indexes && !local_.store->has_indexes() &&
                         local_.node->feature_level() >= keyspace::kSearchLevel;
    return skipped && applied != 0 ? applied - 1 : applied;
  };
  const auto done = [version, reply](const Status& status) {
    status.ok() ? reply(Encode(version())) : reply(status);
  };
  if (!local_.serves() || copy->version <= version()) return done(local_.CheckServes());
  local_.store->Propose(commands::MakeSharedCopyCommand(copy->version, copy->state), done);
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
  if (copy.version == 0 || !local_.waiter->AwaitSynced(kSyncTimeoutMs).ok()) return false;
  snapshot_ = {copy.version, Encode(copy), Encode(SharedCopy{.has_indexes = copy.has_indexes})};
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
  const std::string request = sends ? snapshot_.request : snapshot_.poll;
  const int64_t timeout_ms =
      sends ? kCopyTimeoutMs + std::ssize(request) / kCopyBytesPerMs : kStampTimeoutMs;
  local_.router->CallLeader(shard, Method::kSharedCopy, request, timeout_ms,
                            [this, shard, sends](const Result<std::string>& reply) {
                              OnAnswer(shard, sends, DecodeMessage<uint64_t>(reply));
                            });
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
