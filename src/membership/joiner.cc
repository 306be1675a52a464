#include "membership/joiner.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/log.h"
#include "base/random.h"
#include "base/thread.h"
#include "datadir/small_file.h"
#include "keyspace/slot_states.h"
#include "membership/client_writes.h"
#include "membership/impl.h"
#include "raft/core/confchange.h"

namespace kiwi::membership {
namespace {

using commands::HostPort;

constexpr int64_t kJoinMs = 20'000;
constexpr int64_t kAskMs = 5000;  // Each of several contacts gets this long to answer.
constexpr int64_t kInvitationMs = 3000;
constexpr int64_t kRetryMs = 100;
constexpr int64_t kRetryMaxMs = 5000;  // The pause between background attempts grows to this.
// A member that rejoins retries sooner, because its cluster may have no majority without it.
constexpr int64_t kRejoinRetryMaxMs = 250;
constexpr int64_t kWaitingLogIntervalMs = 30'000;
constexpr int kRedirectsMax = 8;

std::string ToText(const HostPort& address) {
  return address.host + ":" + std::to_string(address.port);
}

std::string ToText(const std::vector<HostPort>& addresses) {
  std::string text;
  for (const HostPort& address : addresses) text += (text.empty() ? "" : ",") + ToText(address);
  return text;
}

// Checks that this build can run in the cluster, and that the assigned id is not another member's.
Status CheckAccepted(const JoinAnswer& answer, const raft::Member& self) {
  KIWI_RETURN_IF_ERROR(
      raft::CheckFeatureLevel(answer.membership.FeatureLevel(), self.feature_level));
  const raft::Member* const there = answer.membership.Find(answer.id);
  // The cluster may know this node by a name. The incarnation then identifies it.
  if (there != nullptr && (SameRaftAddress(*there, self) || there->incarnation == self.incarnation))
    return {};
  return {StatusCode::kInvalidArgument, "the cluster accepted this node as node " +
                                            std::to_string(answer.id) +
                                            ", but has another address for that node"};
}

// Returns true if the node holds the intact data of a cluster. Such a node asks to join only if it
// belongs to a set and was removed.
bool HoldsClusterData(raft::Node& node) {
  return node.log_identity().verified() && node.log_identity().used() &&
         node.membership().members.size() > 1;
}

// Founders that have all lost their logs form a new cluster with the old id, so only a common log
// proves that the accepting cluster is the one that this node's data came from.
Status CheckSameCluster(const raft::Membership& own, const raft::Membership& accepting) {
  for (const raft::Member& member : own.members) {
    const raft::Member* const there = accepting.Find(member.id);
    if (there != nullptr && there->incarnation != 0 && there->incarnation == member.incarnation) {
      return {};
    }
  }
  return Invalid(
      "the cluster has none of the logs that this node knows, so this node's data may be the only "
      "copy; to join, empty the data directory");
}

}  // namespace

Joiner::Joiner(const LocalNode& local, std::function<void()> request_restart)
    : local_(local), request_restart_(std::move(request_restart)) {
  Cluster* const cluster = local_.cluster;
  if (cluster == nullptr) return;
  cluster->joins().SetInvitationHandler(
      [this](const Invitation& invitation) { return AcceptInvitation(invitation); });
  cluster->verifier().SetRejoinHandler([this, cluster](std::vector<HostPort> contacts) {
    JoinInBackground(cluster->self(), std::move(contacts), Precondition::kNone);
  });
}

Joiner::~Joiner() {
  stopping_ = true;
  if (Cluster* const cluster = local_.cluster; cluster != nullptr) cluster->joins().WakeWaiters();
  std::thread background;
  {
    MutexLock lock(mu_);
    background.swap(background_);
    changed_.NotifyAll();
  }
  if (background.joinable()) background.join();
}

// --- preconditions ---

Status Joiner::CheckPrecondition(Precondition precondition) {
  if (precondition == Precondition::kNone) return {};
  const raft::NodeStatus status = local_.node().GetStatus();
  // A node that waits to join its first cluster has no data.
  if (status.membership.voters.empty() && status.membership.members.empty()) return {};
  if (status.membership.voters != std::vector<raft::NodeId>{status.id} ||
      !status.membership.learners.empty()) {
    return {StatusCode::kInvalidArgument, "this node is a member of a cluster already"};
  }
  if (status.applied_index < status.last_index || status.proposals_waiting > 0) {
    return {StatusCode::kBusy, "this node is still applying writes"};
  }
  if (local_.engine->keyspace().slots().sharded()) {
    return {StatusCode::kInvalidArgument,
            "this node is a shard, whose slots joining would lose: join with a new data folder"};
  }
  if (local_.engine->HoldsKeys()) {
    return {StatusCode::kInvalidArgument,
            "this node holds keys, which joining would delete: run FLUSHALL first, then "
            "RAFT.CLUSTER JOIN"};
  }
  if (precondition == Precondition::kNoKeys) return {};
  const Status unused = CheckNoClientWrites(local_.engine->log());
  if (unused.code() != StatusCode::kInvalidArgument) return unused;
  return {unused.code(),
          std::string(unused.message()) + ", so it joins a cluster only by RAFT.CLUSTER JOIN"};
}

// --- joining at an operator's request ---

Status Joiner::Join(const std::vector<HostPort>& contacts) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  if (operator_joins_.exchange(true)) {
    return {StatusCode::kBusy, "this node is already joining a cluster"};
  }
  cluster->joins().WakeWaiters();
  {
    MutexLock lock(mu_);
    while (automatic_attempts_ > 0) changed_.Wait(mu_);
  }
  // The gate closes before the check for keys, so that no client writes one afterwards.
  local_.gate->Close(request::ClientGate::kJoining);
  const int64_t deadline_ns = local_.clock->MonotonicNs() + kJoinMs * kNsPerMs;
  Status joined = AskUntil(deadline_ns, cluster->self(), contacts);
  if (joined.ok()) {
    // The reply must survive a power cut. After an error the identity may be stored nevertheless, so
    // the gate stays closed.
    joined = Commit();
    // The node may be applying an entry of its own, such as its new address.
    while (joined.code() == StatusCode::kBusy && local_.clock->MonotonicNs() < deadline_ns &&
           !local_.draining()) {
      std::this_thread::sleep_for(std::chrono::milliseconds(kRetryMs));
      joined = Commit();
    }
    request_restart_();
  } else {
    local_.gate->Open(request::ClientGate::kJoining);
  }
  operator_joins_ = false;
  return joined;
}

Status Joiner::AskUntil(int64_t deadline_ns, const raft::Member& self,
                        const std::vector<HostPort>& contacts) {
  const auto never = [] { return false; };
  Random random(EntropySeed());
  while (true) {
    Status last = AskEach(self, contacts, deadline_ns, Precondition::kNoKeys, never);
    if (last.ok() || last.code() == StatusCode::kInvalidArgument) return last;
    if (local_.draining()) {
      return {StatusCode::kAborted,
              "the server is shutting down; it is not known whether the cluster has accepted this "
              "node"};
    }
    if (local_.clock->MonotonicNs() > deadline_ns) return last;
    // The random pause lets one of two nodes that ask each other succeed.
    const auto wait_ms = kRetryMs + static_cast<int64_t>(random.Below(kRetryMs));
    std::this_thread::sleep_for(std::chrono::milliseconds(wait_ms));
  }
}

// Asks each contact once. Stops at kInvalidArgument, a refusal that the other contacts would repeat.
Status Joiner::AskEach(const raft::Member& self, const std::vector<HostPort>& contacts,
                       int64_t deadline_ns, Precondition precondition, const Cancelled& cancelled) {
  Status last(StatusCode::kInvalidArgument, "all contacts are this node itself");
  for (const HostPort& contact : contacts) {
    // Skip this node in a list of all members.
    if (contacts.size() > 1 && contact.host == self.raft_host && contact.port == self.raft_port) {
      continue;
    }
    // A contact that accepts the connection but never answers must not block the others.
    const int64_t until_ns =
        contacts.size() == 1
            ? deadline_ns
            : std::min(deadline_ns, local_.clock->MonotonicNs() + kAskMs * kNsPerMs);
    last = TryJoin(precondition, [&] { return AskLeader(self, contact, until_ns, cancelled); });
    if (last.ok() || last.code() == StatusCode::kInvalidArgument || local_.draining()) break;
  }
  return last;
}

// --- joining automatically ---

Status Joiner::UnlessOperatorJoins(FunctionRef<Status()> ask) {
  {
    MutexLock lock(mu_);
    ++automatic_attempts_;
  }
  Status asked = OperatorJoins()
                     ? Status(StatusCode::kBusy, "an operator is joining this node to a cluster")
                     : ask();
  MutexLock lock(mu_);
  --automatic_attempts_;
  changed_.NotifyAll();
  return asked;
}

// One short attempt is enough, because the leader repeats its invitation.
Status Joiner::AcceptInvitation(const Invitation& invitation) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  if (!cluster->joins().accept_invitations()) {
    return {StatusCode::kInvalidArgument,
            "raft.accept-invitations is no on that node: run RAFT.CLUSTER JOIN there"};
  }
  return UnlessOperatorJoins(
      [&] { return TryJoin(Precondition::kNeverUsed, [&] { return AskInviter(invitation); }); });
}

Result<JoinAnswer> Joiner::AskInviter(const Invitation& invitation) {
  const int64_t deadline_ns = local_.clock->MonotonicNs() + kInvitationMs * kNsPerMs;
  KIWI_ASSIGN_OR_RETURN(JoinAnswer answer,
                        AskLeader(invitation.as, {.host = invitation.host, .port = invitation.port},
                                  deadline_ns, [this] { return OperatorJoins(); }));
  if (answer.id != invitation.as.id) {
    return Status(StatusCode::kInvalidArgument,
                  "invited as node " + std::to_string(invitation.as.id) +
                      ", but accepted as node " + std::to_string(answer.id));
  }
  return answer;
}

void Joiner::JoinInBackground(const raft::Member& self, std::vector<HostPort> contacts,
                              Precondition precondition) {
  local_.gate->Close(request::ClientGate::kMustJoin);
  if (Cluster* const cluster = local_.cluster; cluster != nullptr) {
    cluster->gate().SetMustJoin();
  }
  MutexLock lock(mu_);
  if (background_.joinable()) return;
  KIWI_LOG(kInfo, "joining a cluster, refusing clients until this node is a member contacts={}",
           ToText(contacts));
  const Status started = StartThread("kiwi-join", &background_,
                                     [this, self, contacts = std::move(contacts), precondition] {
                                       RunInBackground(self, contacts, precondition);
                                     });
  if (!started.ok()) {
    KIWI_LOG(kError, "cannot start the thread that joins a cluster, restart this node error=\"{}\"",
             started.message());
  }
}

void Joiner::RunInBackground(const raft::Member& self, const std::vector<HostPort>& contacts,
                             Precondition precondition) {
  const auto cancelled = [this] { return OperatorJoins() || stopping_.load(); };
  Random random(EntropySeed());
  const int64_t pause_max_ms =
      precondition == Precondition::kNone ? kRejoinRetryMaxMs : kRetryMaxMs;
  int64_t pause_ms = kRetryMs;
  while (!stopping_.load() && !local_.draining()) {
    const int64_t deadline_ns = local_.clock->MonotonicNs() + kAskMs * kNsPerMs;
    const Status asked = UnlessOperatorJoins(
        [&] { return AskEach(self, contacts, deadline_ns, precondition, cancelled); });
    if (asked.ok()) return;  // The server restarts now.
    ReportWaiting(std::string(asked.message()));
    const auto wait_ms = pause_ms + static_cast<int64_t>(random.Below(pause_ms));
    pause_ms = std::min(2 * pause_ms, pause_max_ms);
    MutexLock lock(mu_);
    if (!stopping_.load()) changed_.WaitFor(mu_, std::chrono::milliseconds(wait_ms));
  }
}

// Shows the reason to clients. Logs it when it changes, and at intervals.
void Joiner::ReportWaiting(std::string what) {
  const int64_t now_ms = local_.clock->MonotonicNs() / kNsPerMs;
  local_.gate->SetWaitsFor(what);
  MutexLock lock(mu_);
  const bool logged = waits_for_ == what && now_ms - waiting_logged_ms_ < kWaitingLogIntervalMs;
  waits_for_ = std::move(what);
  if (logged) return;
  waiting_logged_ms_ = now_ms;
  KIWI_LOG(kWarn, "cannot join the cluster yet, trying again reason=\"{}\"", waits_for_);
}

// --- common steps ---

Status Joiner::TryJoin(Precondition precondition, FunctionRef<Result<JoinAnswer>()> find) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  KIWI_RETURN_IF_ERROR(cluster->gate().BeginJoining());
  // No node is admitted from here on, so only a client's write can invalidate this check.
  const auto previous = datadir::ReadIdentity(local_.engine->dir());
  const Status ready = previous.ok() ? CheckPrecondition(precondition) : previous.status();
  const Result<JoinAnswer> answer = ready.ok() ? find() : Result<JoinAnswer>(ready);
  if (!answer.ok()) {
    cluster->gate().EndJoining();
    return answer.status();
  }
  local_.gate->Close(request::ClientGate::kJoining);
  KIWI_LOG(kInfo, "accepted by a cluster, restarting as its member node={} cluster={} members={}",
           answer->id, answer->membership.cluster_id, answer->membership.members.size());
  {
    MutexLock lock(mu_);
    accepted_ = {
        .identity = {.node_id = answer->id, .wipe = true, .membership = answer->membership},
        .previous = *previous,
        .precondition = precondition};
  }
  // An operator's request restarts the node itself.
  if (precondition != Precondition::kNoKeys) request_restart_();
  return {};
}

Result<JoinAnswer> Joiner::AskLeader(const raft::Member& self, HostPort contact,
                                     int64_t deadline_ns, const Cancelled& cancelled) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  const raft::Member& own = cluster->self();
  raft::Node& node = local_.node();
  const bool holds_data = HoldsClusterData(node);
  JoinRequest request{.member = self, .rejoins = holds_data || !node.log_identity().verified()};
  request.member.incarnation = next_incarnation_;
  for (int i = 0; i < kRedirectsMax; ++i) {
    if (contact.host == own.raft_host && contact.port == own.raft_port) {
      return Status(StatusCode::kInvalidArgument, ToText(contact) + " is this node itself");
    }
    const auto failed = [&contact](StatusCode code, std::string_view why) {
      return Status(code, ToText(contact) + ": " + std::string(why));
    };
    const int64_t left_ms = (deadline_ns - local_.clock->MonotonicNs()) / kNsPerMs;
    Result<JoinAnswer> answer = cluster->joins().AskToJoin(
        contact.host, contact.port, request, std::max<int64_t>(left_ms, kRetryMs), cancelled);
    if (!answer.ok()) return failed(answer.status().code(), answer.status().message());
    switch (answer->verdict) {
      case JoinVerdict::kAccepted:
        KIWI_RETURN_IF_ERROR(CheckAccepted(*answer, request.member));
        if (holds_data) {
          KIWI_RETURN_IF_ERROR(CheckSameCluster(node.membership(), answer->membership));
        }
        return answer;
      case JoinVerdict::kRedirect:
        contact = {.host = std::move(answer->host), .port = answer->port};
        break;
      case JoinVerdict::kLater:
        return failed(StatusCode::kBusy, answer->reason);
      case JoinVerdict::kRefused:
        return failed(StatusCode::kInvalidArgument, answer->reason);
    }
  }
  return Status(StatusCode::kBusy, "the leader keeps changing; try again");
}

Status Joiner::Commit() {
  MutexLock lock(mu_);
  if (!accepted_) return {StatusCode::kAborted, "no cluster was joined"};
  const std::string& dir = local_.engine->dir();
  const Status empty = CheckPrecondition(accepted_->precondition);
  if (empty.ok()) return datadir::WriteIdentity(dir, accepted_->identity);
  KIWI_RETURN_IF_ERROR(accepted_->previous
                           ? datadir::WriteIdentity(dir, *accepted_->previous)
                           : datadir::RemoveMirrored(dir + "/" + datadir::kIdentityFileName));
  const std::string id = std::to_string(accepted_->identity.node_id);
  return {empty.code() == StatusCode::kBusy ? StatusCode::kBusy : StatusCode::kAborted,
          "this node stays alone, because it has changed since it asked to join: " +
              std::string(empty.message()) + ". The cluster still expects it as node " + id +
              ": run RAFT.NODE REMOVE " + id + " there, or RAFT.CLUSTER JOIN here again"};
}

}  // namespace kiwi::membership
