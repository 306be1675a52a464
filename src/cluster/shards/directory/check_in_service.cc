#include "cluster/shards/directory/check_in_service.h"

#include <algorithm>
#include <memory>
#include <tuple>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/log.h"
#include "base/random.h"
#include "cluster/shards/core/generation.h"
#include "commands/shared_state.h"
#include "raft/node/node.h"

namespace kiwi::shards {

// A witness's reply to a check-in.
struct Testimony {
  identity::Condition verdict;
  // Set only by shard 1, when the confirmed shard's ACL users, functions or settings are outdated.
  SharedCopy users;

  static auto Fields(auto& t) { return std::tie(t.verdict, t.users); }
};

namespace {

using identity::Condition;
using identity::State;

constexpr int64_t kCheckInTickMs = 50;
constexpr int64_t kCheckInPeriodMs = 1000;
// With many shards, the check-in period is this value times the number of shards, so that the load
// on shard 1 stays constant.
constexpr int64_t kCheckInPeriodMsPerShard = 100;
// After startup, a node waits this long for a call from another shard before it assumes that no
// other shard exists.
constexpr int64_t kListenForShardsMs = 2 * kCheckInPeriodMs;

struct Voucher {
  uint64_t term = 0;
  Condition condition;

  static auto Fields(auto& v) { return std::tie(v.term, v.condition); }
};

constexpr rpc::Method<Standing, Testimony> kCheckIn{"directory.check-in", 10s, rpc::kLeaderOnly};
constexpr rpc::Method<rpc::Nothing, Voucher> kVouch{"directory.vouch", 1s, rpc::kOwnShardOnly};

Status CheckBootstrap(bool bootstrap, bool has_witness) {
  if (!bootstrap || !has_witness) return {};
  return {StatusCode::kConfig,
          "a member of a cluster with several shards needs raft.bootstrap no, or its shard would "
          "bootstrap a second cluster after losing its disks"};
}

}  // namespace

CheckInService::CheckInService(const LocalShard& local, Host host)
    : local_(local),
      host_(std::move(host)),
      run_(EntropySeed()),
      started_ms_(local.NowMs()),
      condition_{State::kWaiting, "this node has not heard from its leader yet",
                 identity::Advice::kRecover} {
  local_.store->Subscribe([this] {
    presenter_.Wake();
    witness_.Wake();
  });
  local_.bus->Serve(kCheckIn, std::bind_front(&CheckInService::Testify, this), &witness_);
  local_.bus->Serve(kVouch,
                    [this] { return Voucher{local_.self->leadership().term, condition()}; });
}

// A node serves at once if it is uninitialized, or if it has applied its whole log and the
// resulting directory lists no other shard. At this point in startup, only a shard's sole voter can
// have applied its whole log.
Status CheckInService::Start(bool bootstrap) {
  bootstrap_ = bootstrap;
  KIWI_RETURN_IF_ERROR(CheckBootstrap(bootstrap_, HasWitness()));
  const bool applied = local_.node->is_leader() && local_.node->membership().voters.size() == 1;
  const bool uninitialized = local_.self->group().cluster_id == 0;
  if (!HasWitness() && ((applied && !MayHaveForgottenShards()) || uninitialized)) Settle({});
  host_.on_condition(condition());
  KIWI_RETURN_IF_ERROR(witness_.Start(kCheckInTickMs * 1ms, [this] { Watch(); }));
  return presenter_.Start(kCheckInTickMs * 1ms, [this] { CheckInIfDue(); });
}

ShardView CheckInService::View() const {
  return {*local_.store->state(), local_.store->users_version(), condition(), run_,
          local_.bus->LastCaller()};
}

Status CheckInService::Waive() {
  KIWI_ASSIGN_OR_RETURN(const Standing own, Present());
  // Ask all shards first: a waiver replaces the witness's confirmation, but must not overrule a
  // shard that objects.
  for (const ShardInfo& other : own.state.directory.shards)
    (void)Ask(own, other.id, kCheckInPeriodMs);
  const Condition before = condition();
  if (before.state >= State::kNeedsRecovery)
    return {StatusCode::kInvalidArgument, before.ToString()};
  if (before.state == State::kServing) return {};
  const std::string why = WhyNoWaiver(own, identity::Survey(*local_.nodes, PlacesOfOwners(own)));
  if (!why.empty()) return {StatusCode::kInvalidArgument, why + "; stop that node first"};
  KIWI_LOG(kWarn, "an operator has waived the check-in");
  Settle({});
  return {};
}

Condition CheckInService::condition() const {
  MutexLock lock(mu_);
  return condition_;
}

void CheckInService::Settle(const Condition& verdict, bool from_leader) {
  MutexLock lock(mu_);
  const bool applies =
      condition_.state >= State::kNeedsRecovery
          ? from_leader
          : condition_.state == State::kWaiting || verdict.state >= State::kNeedsRecovery;
  if (!applies || verdict == condition_) return;
  if (verdict.state >= State::kNeedsRecovery)
    KIWI_LOG(kWarn, "this shard stops serving reason=\"{}\"", verdict.ToString());
  condition_ = verdict;
  host_.on_condition(condition_);
}

bool CheckInService::HasWitness() const {
  return WitnessOf(local_.self->group().shard, local_.store->state()->directory) != kNoShard;
}

// Returns true for a short time after startup, during which an incoming call may still reveal that
// other shards exist. The local directory cannot be trusted on this point, because the disk may
// have been rolled back to before the second shard was added. A cluster in its first term cannot
// have been rolled back, so it does not wait.
bool CheckInService::MayHaveForgottenShards() const {
  return !bootstrap_ && local_.self->leadership().term > 1 &&
         local_.NowMs() - started_ms_ < kListenForShardsMs;
}

ShardInfo CheckInService::OwnEntry() const {
  ShardInfo entry = DescribeShard(local_.node->membership());
  entry.users_version = local_.store->users_version();
  return entry;
}

Result<Standing> CheckInService::Present() {
  KIWI_RETURN_IF_ERROR(local_.AwaitApplied());
  if (!local_.node->is_leader()) return Status(StatusCode::kBusy, "its leader has changed");
  return Standing{local_.self->group().cluster_id,
                  OwnEntry(),
                  *local_.store->state(),
                  local_.node->id(),
                  run_,
                  !local_.serves()};
}

// --- The shard that checks in ---

void CheckInService::CheckInIfDue() {
  const State state = condition().state;
  const std::shared_ptr<const ShardState> own = local_.store->state();
  if (!local_.node->is_leader() || state >= State::kNeedsRecovery) return;
  const int64_t period_ms =
      std::max(kCheckInPeriodMs, kCheckInPeriodMsPerShard * std::ssize(own->directory.shards));
  if (state == State::kServing &&
      (!own->sharded() ||
       (presented_ == OwnEntry() && local_.NowMs() - presented_ms_ < period_ms))) {
    return;
  }
  presented_ms_ = local_.NowMs();
  (void)CheckIn();  // A later tick retries.
}

Status CheckInService::CheckIn() {
  KIWI_ASSIGN_OR_RETURN(const Standing own, Present());
  // The witness shard will log this shard's directory entry and slots, so they must first be
  // durable here.
  if (own.state.sharded() && (presented_ != own.shard || slots_ != own.state.directory.slots))
    KIWI_RETURN_IF_ERROR(local_.SyncChanges());
  presented_ = own.shard;
  slots_ = own.state.directory.slots;
  const ShardId witness = WitnessOf(own.shard.id, own.state.directory);
  if (witness == kNoShard && !MayHaveForgottenShards()) Settle({});
  if (own.shard.id == kFirstShard && local_.serves())
    KIWI_RETURN_IF_ERROR(local_.LogIfNew(UpdateShard{own.shard}).status());
  if (witness == kNoShard) return {};
  Status status = Ask(own, witness, kCheckIn.timeout / 1ms);
  if (status.ok()) return status;
  Settle(
      {State::kWaiting,
       fmt::format("its witness, shard {}, has not confirmed that this shard is up to date ({}); "
                   "if nodes have moved, run kiwi-ctl address",
                   witness, status.message()),
       identity::Advice::kRecover});
  // While the witness does not answer, ask one other shard per attempt, because any shard can
  // detect that this one is outdated. When the turn comes to this shard itself, the call searches
  // for other running copies of it.
  const std::vector<ShardInfo>& shards = own.state.directory.shards;
  if (const ShardId other = shards.empty() ? witness : shards[turn_++ % shards.size()].id;
      other != witness)
    (void)Ask(own, other, kCheckInPeriodMs);
  return status;
}

Status CheckInService::Ask(const Standing& own, ShardId other, int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(const Testimony testimony,
                        local_.CallLeader(other, kCheckIn.Within(timeout_ms * 1ms), own));
  if (testimony.verdict.state < State::kNeedsRecovery && !own.HasWitness(other)) return {};
  if (testimony.verdict.state == State::kNeedsRecovery) {
    // Ignore kNeedsRecovery if this shard has changed since `own` was taken: the other shard may
    // have seen the newer state.
    KIWI_ASSIGN_OR_RETURN(const Standing now, Present());
    if (now != own) return {};
  }
  // A recovered shard has been confirmed. Log its new slot epochs, but do not serve yet: the
  // witness must first receive those epochs in the next check-in.
  if (testimony.verdict.state == State::kServing && own.state.unsettled)
    return local_.LogIfNew(SettleSlots{}).status();
  if (testimony.users.version > local_.store->users_version())
    KIWI_RETURN_IF_ERROR(local_.Log(
        commands::MakeSharedCopyCommand(testimony.users.version, testimony.users.state)));
  Settle(testimony.verdict);
  return {};
}

// --- The other members of the shard ---

void CheckInService::Watch() {
  if (local_.store->state()->sharded()) host_.on_sharded();
  const Group group = local_.self->group();
  if (const uint64_t successor = local_.bus->TakeSuccessor(); successor > group.generation) {
    host_.fence({{.cluster_id = group.cluster_id, .shard = group.shard, .generation = successor}});
  }
  if (const Status status = CheckBootstrap(bootstrap_, HasWitness()); !status.ok()) {
    // This node is about to be fenced, so leave the Raft group. If it were the leader, the whole
    // shard could not serve.
    local_.node->driver().Retire();
    return Settle({State::kFenced, std::string(status.message())});
  }
  AskGroup();
}

// Asks the other members whether this shard may serve. A follower adopts its leader's condition. A
// waiting leader starts to serve once it finds a serving follower that has accepted the leader's
// log. If the leader runs without cluster-enabled, it refuses the call; the follower then serves if
// its own applied log shows that there are no other shards.
void CheckInService::AskGroup() {
  const bool waits = condition().state == State::kWaiting;
  if (!waits && (local_.node->is_leader() || !HasWitness())) return;
  if (local_.NowMs() - asked_group_ms_ < (waits ? kCheckInTickMs / 2 : kCheckInPeriodMs)) return;
  asked_group_ms_ = local_.NowMs();
  const raft::NodeStatus status = local_.node->GetStatus();
  const bool unsharded = waits && !HasWitness() && status.leader != raft::kNoNode &&
                         local_.AwaitApplied().ok() && !HasWitness();
  const auto ask = [&](raft::NodeId id) {
    const raft::Member* const member = status.membership.Find(id);
    if (member == nullptr || id == status.id) return;
    local_.bus->Call(
        {identity::AddressOf(*member)}, kVouch, {},
        [this, unsharded, term = status.term,
         from_leader = id == status.leader](const Result<Voucher>& voucher) {
          if (unsharded && from_leader && voucher.status().code() == StatusCode::kConfig)
            return Settle({});
          if (voucher.ok() && voucher->term == term &&
              (from_leader || voucher->condition.state == State::kServing)) {
            Settle(voucher->condition, from_leader);
          }
        });
  };
  ask(status.leader);
  for (const auto& peer : status.peers) {
    if (peer.match != 0) ask(peer.id);
  }
}

// --- The witness ---

Result<Testimony> CheckInService::Testify(const Standing& subject) {
  KIWI_ASSIGN_OR_RETURN(const Standing own, Present());
  if (const Condition verdict = Judge(own, subject); verdict.state >= State::kNeedsRecovery)
    Settle(verdict);
  if (const Condition now = condition(); now.state >= State::kNeedsRecovery)
    return Status(StatusCode::kBusy, "it is " + std::string(NameOf(now.state)) + " itself");

  // A member that an operator has introduced at a new address may be silent at its listed one. The
  // listed address is still surveyed, because the original may be running there.
  Directory located = own.state.directory;
  if (const ShardInfo* const listed = located.Find(subject.shard.id))
    located.Put(local_.router->Locate(*listed));
  // If both verdicts are equally severe, prefer the one from JudgeCopies. A copy of a shard may
  // also lack writes, in which case Judge advises a recovery, and recovering the copy would fence
  // the original shard.
  const std::vector<Address> places = PlacesOfCopies(subject, own.state.directory);
  const Condition of_copies =
      JudgeCopies(subject, located, identity::Survey(*local_.nodes, places));
  Testimony testimony = {std::ranges::max(of_copies, Judge(subject, own), {}, &Condition::state)};
  if (testimony.verdict.state != State::kServing || !subject.HasWitness(own.shard.id))
    return testimony;

  KIWI_ASSIGN_OR_RETURN(const bool logged, local_.LogIfNew(UpdateShard{subject.shard}));
  // Merge the subject's slot map: a recovery may have given the subject slots through a migration
  // that this witness never saw.
  KIWI_ASSIGN_OR_RETURN(const bool merged,
                        local_.LogIfNew(MergeDirectory{{.slots = subject.state.directory.slots}}));
  const bool lacks_users = subject.shard.users_version < own.shard.users_version;
  if (lacks_users && own.shard.id == kFirstShard) {
    testimony.users = local_.ReadShared();
    if (testimony.users.version == 0) return Status(StatusCode::kBusy, "it has no users yet");
  }
  if (logged || merged || testimony.users.version != 0) KIWI_RETURN_IF_ERROR(local_.SyncChanges());
  return testimony;
}

}  // namespace kiwi::shards
