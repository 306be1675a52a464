#include "shard/shared/distributor.h"

#include <algorithm>
#include <utility>

#include "acl/writes.h"
#include "base/hash.h"
#include "base/log.h"
#include "commands/cluster/shared_state.h"
#include "request/execute/internal_write.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kDistributorTickMs = 100;
constexpr int64_t kSyncTimeoutMs = 1000;
constexpr int64_t kStampTimeoutMs = 1000;
constexpr int64_t kCopyTimeoutMs = 3000;
constexpr int64_t kCopyBytesPerMs = 1000;  // A large copy gets more time.
constexpr int64_t kRetryPauseNs = 100'000'000;
// A shard that is up to date is asked again, because it may lose the end of its log or be restored.
constexpr int64_t kRecheckPauseNs = 2'000'000'000;

// The state must fit into one request. Small changes always pass, so that one can delete and revoke.
constexpr size_t kStateBytesMax = 32 << 20;
constexpr size_t kSmallChangeBytes = 1024;

}  // namespace

Distributor::Distributor(const LocalShard& local, const LocalCopy* own)
    : local_(local), own_(*own) {
  local_.store->Subscribe([this] { thread_.Wake(); });
  local_.router->HandleOnLeader(
      Method::kSharedChange,
      [this](const std::string& request, const Bus::Reply& reply) { OnChange(request, reply); });
  local_.router->HandleOnLeader(
      Method::kSharedLacking, [this](const std::string& request, const Bus::Reply& reply) {
        const Result<uint64_t> version = DecodeMessage<uint64_t>(request);
        version.ok() ? reply(Encode(Lacking(*version))) : reply(version.status());
      });
}

Status Distributor::Start() {
  return thread_.Start("kiwi-shared", kDistributorTickMs, [this] { Tick(); });
}

void Distributor::OnChange(const std::string& request, const Bus::Reply& reply) {
  const Result<SharedChangeRequest> change = DecodeMessage<SharedChangeRequest>(request);
  if (!change.ok() || !commands::IsSharedChange(change->args))
    return reply(Status(StatusCode::kInvalidArgument, "the first shard knows no such change"));
  bool too_large = request.size() > kSmallChangeBytes;
  {
    MutexLock lock(mu_);
    too_large &= state_bytes_ + request.size() > kStateBytesMax;
  }
  if (too_large) {
    return reply(Status(StatusCode::kInvalidArgument,
                        "the users and functions of a sharded cluster may take at most 32 MB"));
  }
  request::InternalWrite::ProposeForUser(
      *local_.node, change->args, change->user, change->user_digest,
      [this, reply](std::string text) {
        thread_.Wake();
        reply(Encode(SharedChangeReply{std::move(text), own_.stamp().version}));
      });
  local_.node->WakeLog();
}

std::vector<ShardId> Distributor::Lacking(uint64_t version) const {
  const auto state = local_.store->state();
  std::vector<ShardId> lacking;
  MutexLock lock(mu_);
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id == kFirstShard) continue;
    const auto peer = peers_.find(shard.id);
    if (peer == peers_.end() || peer->second.version < version) lacking.push_back(shard.id);
  }
  return lacking;
}

void Distributor::Tick() {
  const auto state = local_.store->state();
  const bool leads = state->id == kFirstShard && local_.node->is_leader();
  {
    MutexLock lock(mu_);
    // Reconnected shards wait for a copy, so they are asked at once.
    if (std::exchange(deployment_, state->directory.deployment) != state->directory.deployment) {
      for (auto& [id, peer] : peers_) peer.next_call_ns = 0;
    }
    std::erase_if(peers_, [&](const auto& peer) {
      return !peer.second.calling && (!leads || state->directory.Find(peer.first) == nullptr);
    });
  }
  if (!leads || !RenewSnapshot()) return;
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id != kFirstShard) Visit(shard.id);
  }
}

// Returns false if the state must not be sent yet.
bool Distributor::RenewSnapshot() {
  if (snapshot_.stamp.version == own_.stamp().version) return snapshot_.stamp.version != 0;
  SharedCopyRequest copy;
  {
    keyspace::Keyspace& keyspace = *local_.keyspace;
    const keyspace::StripeLock lock(keyspace, StripeOfSlot(0), keyspace::LockMode::kShared);
    // A new cluster has no password until its first leader has logged the users of its configuration.
    if (!acl::UsersAreSettled(keyspace.records()) || !keyspace.settled()) return false;
    copy = {commands::SharedVersion(keyspace.records()), commands::EncodeSharedState(keyspace)};
  }
  if (!local_.waiter->AwaitSynced(kSyncTimeoutMs).ok()) return false;
  snapshot_ = {{copy.version, Checksum64(copy.state)}, Encode(copy)};
  MutexLock lock(mu_);
  state_bytes_ = copy.state.size();
  return true;
}

// Sends a shard the state if it lacks it, or else asks for its stamp from time to time.
void Distributor::Visit(ShardId shard) {
  std::optional<SharedStamp> stamp;
  {
    MutexLock lock(mu_);
    Peer& peer = peers_[shard];
    if (peer.calling) return;
    if (peer.stamp == snapshot_.stamp) peer.version = snapshot_.stamp.version;
    const bool differs = peer.stamp && peer.stamp != snapshot_.stamp;
    if (!differs && local_.clock->MonotonicNs() < peer.next_call_ns) return;
    if (differs) stamp = peer.stamp;
    peer.calling = true;
  }

  if (stamp && stamp->version >= snapshot_.stamp.version) {
    // The copy stems from a history that the first shard has lost, as after a restore. The first shard wins.
    return local_.store->Propose(
        {std::string(commands::kSharedRaiseCommand), std::to_string(stamp->version)},
        [this, shard, seen = *stamp](const Status& status) {
          OnAnswer(shard, 0, status.ok() ? Result<SharedStamp>(seen) : status);
        });
  }
  const std::string request = stamp ? snapshot_.request : Encode(SharedCopyRequest());
  const int64_t timeout_ms =
      stamp ? kCopyTimeoutMs + std::ssize(request) / kCopyBytesPerMs : kStampTimeoutMs;
  const uint64_t sent_version = stamp ? snapshot_.stamp.version : 0;
  local_.router->CallLeader(shard, Method::kSharedCopy, request, timeout_ms,
                            [this, shard, sent_version](const Result<std::string>& reply) {
                              OnAnswer(shard, sent_version, DecodeMessage<SharedStamp>(reply));
                            });
}

void Distributor::OnAnswer(ShardId shard, uint64_t sent_version, const Result<SharedStamp>& stamp) {
  MutexLock lock(mu_);
  Peer& peer = peers_[shard];
  peer.calling = false;
  peer.stamp = stamp.ok() ? std::optional(*stamp) : std::nullopt;
  // Each copy that a shard refuses has passed through its log.
  const bool refused = sent_version != 0 && stamp.status().code() == StatusCode::kInvalidArgument;
  peer.next_call_ns =
      local_.clock->MonotonicNs() + (stamp.ok() || refused ? kRecheckPauseNs : kRetryPauseNs);
  if (stamp.ok()) {
    peer.version = std::min(peer.version, stamp->version);
    thread_.Wake();
  }
  if (sent_version == 0) return;

  if (stamp.ok() && stamp->version == sent_version) peer.version = sent_version;
  if (!std::exchange(peer.failing, !stamp.ok()) && !stamp.ok()) {
    KIWI_LOG(kWarn,
             "cannot copy users, functions and settings to a shard, trying again shard={} "
             "error=\"{}\"",
             shard, stamp.status().message());
  }
}

}  // namespace kiwi::shard
