// A node becomes a member by storing a join token and then restarting. While the node is
// uninitialized, Maintain keeps posting Enter to the admin thread. Enter surveys the node's
// contacts, and gets a token in one of three ways:
//
// - A contact offers a bootstrap record that includes this node (TakeRecordOf).
// - The leader of a running cluster admits this node as a learner (AskForToken, Admit).
// - This node bootstraps a new cluster, and delivers the record to all initial members (Bootstrap).
//
// All three end in Take, as do the tokens that arrive in an Adopt request. Take checks the token
// against the configuration of the next start, stores it, and restarts the process.
//
// A member instead greets the members that it is not connected to (Greet). Their replies are one
// way in which it learns that a recovery has replaced its generation, and it then fences its own
// disk (Meet). A sole voter learns in the same way that its disk is an older copy (CheckRollback).
#include "cluster/membership/identity_service.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/check.h"
#include "base/host.h"
#include "base/log.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "cluster/membership/impl.h"
#include "cluster/membership/remote_nodes.h"
#include "commands/acl/file.h"
#include "engine/engine.h"
#include "keyspace/keyspace.h"
#include "net/resolver.h"
#include "raft/identity/admission.h"
#include "raft/identity/cache.h"
#include "raft/identity/sole_voter.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

using identity::AddressOf;
using identity::JoinToken;
using identity::NodeView;
using identity::State;

constexpr int64_t kGreetingIntervalNs = 200 * kNsPerMs;
// A node waits kListenNs, which covers two greetings, for an existing cluster to contact it before
// it bootstraps a new cluster or leads alone. It remembers such a contact for kCallerNs, which is
// longer than a restart takes.
constexpr int64_t kListenNs = 500 * kNsPerMs;
constexpr int64_t kCallerNs = 5000 * kNsPerMs;
constexpr int64_t kFirstTokenNs = 3000 * kNsPerMs;
constexpr int64_t kJoinNs = 20'000 * kNsPerMs;
constexpr int64_t kRestartNs = 2000 * kNsPerMs;
constexpr int64_t kConditionLogNs = 5000 * kNsPerMs;
constexpr std::chrono::milliseconds kJoinPause{100};
// The pause before a restart, so that a pending reply can still be sent.
constexpr std::chrono::milliseconds kReplyPause{20};
constexpr std::chrono::milliseconds kListenPause{10};

constexpr auto kEntropy = [] { return EntropySeed(); };

Status Restarting() { return {StatusCode::kBusy, "the node is restarting with a new join token"}; }

std::string ClientAddresses(const NodeView& node) {
  std::string addresses;
  for (const raft::Member& member : node.membership.members) {
    const int port = member.ClientPort(/*tls=*/false);
    if (member.id == node.self.id || port == 0) continue;
    addresses += (addresses.empty() ? "" : ", ") + member.client_host + ":" + std::to_string(port);
  }
  return addresses;
}

std::string CalledAsShard(uint32_t shard) {
  return "another cluster calls this node as a member of its shard " + std::to_string(shard);
}

// Returns true if the disk became a member at the address that it has now.
bool JoinedHere(const LocalNode& local, const NodeView& self) {
  const std::optional<JoinToken> token = local.engine->disk().identity().token;
  return token && identity::FindMember(token->membership, AddressOf(self.self)) != nullptr;
}

// Returns nullopt if a command holds a stripe. Never blocks.
std::optional<bool> HasNoKeys(keyspace::Keyspace& keyspace) {
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::Of(stripe),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (!lock.held()) return std::nullopt;
    if (keyspace.CountKeys(stripe, /*expiring=*/false) != 0) return false;
  }
  return true;
}

// Returns true if this former member asks to rejoin. A removed node does so if it belongs to a
// NodeSet, because if the set shrinks and then grows again, the node's pod comes back with its old
// volume.
bool AsksAgain(const LocalNode& local, const NodeView& self) {
  return (self.removed && local.cluster->set().enabled()) || identity::RejoinsAfterFence(self) ||
         identity::MissedAutomaticRecovery(self, self.fenced_by);
}

// Returns the member that has the same address as the joining `node`, or null. Also compares
// resolved addresses, because a node that has lost its data may have forgotten its host name, and
// then asks with its numeric address. Blocks on the DNS lookups.
const raft::Member* FindAsker(const raft::Membership& membership, const NodeView& node) {
  for (const Address& address : {AddressOf(node.self), node.peers.listed_as}) {
    const raft::Member* const known = identity::FindMember(membership, address);
    if (known != nullptr && address.port != 0) return known;
  }
  for (const raft::Member& known : membership.members) {
    if (known.raft_port != node.self.raft_port) continue;
    const Result<net::HostAddresses> found = net::LookUpHost(known.raft_host);
    if (found.ok() && std::ranges::count(*found, node.self.raft_host) != 0) return &known;
  }
  return nullptr;
}

// The streams of a member that has moved connect one by one. Meanwhile, an empty node at its old
// address must not take its place.
bool IsRunning(const raft::PeerLinkStats& link) {
  constexpr int64_t kSilentMsMax = 1000;  // Two intervals between pings.
  return link.connected || link.HeardWithin(kSilentMsMax);
}

// Returns the command that bootstraps a cluster from this node and the peers that it lists.
std::string CreateCommand(const NodeView& self) {
  std::string command = "kiwi-ctl create";
  if (self.self.raft_port != 0) command += " " + AddressOf(self.self).ToString();
  for (const Address& peer : self.peers.listed) command += " " + peer.ToString();
  return command;
}

}  // namespace

IdentityService::IdentityService(const LocalNode& local, raft::Calls* calls,
                                 const raft::Member& self, identity::Peers peers,
                                 acl::AuditLog* audit)
    : rpc::Server([this](const rpc::Spec& method) {
        // Take answers a repeated token by itself.
        return restarting_ && method.name != identity::kAdopt.name ? Restarting() : Status();
      }),
      identity::Nodes(local.Never()),
      local_(local),
      self_(local.cluster != nullptr ? local.cluster->self() : self),
      peers_(std::move(peers)),
      audit_(audit),
      calls_(calls),
      next_start_([this] { return NextStart{peers_, local_.engine->disk().shared_keys()}; }) {
  if (calls_ != nullptr) calls_->SetCallee(raft::CallService::kIdentity, this);
  // Hello does not wait for the admin thread, or two such threads could wait for each other.
  Serve(identity::kHello, std::bind_front(&IdentityService::OnHello, this));
  Serve(identity::kAskToJoin, std::bind_front(&IdentityService::Admit, this), admin());
  Serve(identity::kCheckRestart, std::bind_front(&IdentityService::CheckRestart, this), admin());
  ServeAudited(identity::kAdopt, "adopt", std::bind_front(&IdentityService::Take, this));
  ServeAudited(identity::kFence, "fence", [this](const identity::Fence& fence) {
    return fence.IsStaleFor(OwnView())
               ? Invalid("another recovery has ended the generation of this plan")
               : Fence(fence.successor);
  });
  ServeAudited(identity::kIntroduce, "address",
               std::bind_front(&IdentityService::NoteIntroduction, this));
  ServeAudited(identity::kReadUsers, "read-users", [this] { return local_.engine->ReadUsers(); });
  ServeAudited(identity::kReadDefinitions, "read-users",
               [this]() -> Result<std::string> { return local_.engine->ReadDefinitions(); });
  ServeAudited(identity::kReadUsersFile, "read-users",
               [this]() -> Result<std::vector<std::string>> {
                 return local_.configured_users->MakeEditedUsersCommand();
               });
  const auto stage_own = [this] { return Stage([this] { return local_.engine->StageOwn(); }); };
  Serve(identity::kStageOwn, stage_own, admin());
  const auto write = [this](const identity::StagedPiece& piece) {
    return Stage([&] { return local_.engine->disk().staged().Write(piece.offset, piece.bytes); });
  };
  Serve(identity::kWriteStaged, write, admin());
  Serve(identity::kReadStaged, std::bind_front(&IdentityService::ReadStaged, this), admin());
}

void IdentityService::Start() {
  started_ns_ = local_.clock->MonotonicNs();
  const NodeView self = OwnView();
  seeks_token_ =
      self.uninitialized() && (peers_.bootstrap || (peers_.may_add && !self.peers.listed.empty()));
  if (self.fenced_by != 0) local_.Retire();
  if (self.uninitialized() && calls_ == nullptr) (void)Enter(self);
  UpdateGate(self);
}

bool IdentityService::MustListen() const {
  return local_.cluster != nullptr && identity::MustListen(OwnView());
}

void IdentityService::Listen() {
  const runtime::Deadline deadline = runtime::System().After(kListenNs * 1ns);
  while (MustListen() && !restarting_ && !deadline.expired()) {
    Greet(OwnView());
    deadline.Pause(kListenPause);
  }
}

bool IdentityService::ExpectsRestart() const {
  return restarting_ || (seeks_token_ && local_.clock->MonotonicNs() - started_ns_ < kFirstTokenNs);
}

// --- This node's view ---

identity::Peers IdentityService::CurrentPeers() const {
  identity::Peers peers = peers_;
  if (local_.cluster == nullptr) return peers;
  for (std::string& host : local_.cluster->set().Hosts()) {
    if (host != self_.raft_host) peers.listed.push_back({std::move(host), self_.raft_port});
  }
  return peers;
}

NodeView IdentityService::OwnView() const {
  NodeView view = local_.engine->Describe(self_);
  view.peers = CurrentPeers();
  view.removed = local_.cluster != nullptr && local_.cluster->removed();
  const int64_t now_ns = local_.clock->MonotonicNs();
  view.listening = calls_ != nullptr && view.uninitialized() && now_ns - started_ns_ < kListenNs;
  // A node that may have lost entries may also have lost members. A recovery must survey them, or
  // it would fence the real cluster in favour of an older copy.
  if (view.maybe_short && local_.cluster != nullptr) {
    const std::optional<raft::PeerIdentity> ahead = local_.cluster->addresses().PeerAhead();
    if (ahead && ahead->membership > view.membership.index)
      view.caller = Address{ahead->host, ahead->port};
  }
  MutexLock lock(mu_);
  if (now_ns < caller_until_ns_) view.caller = caller_;
  if (now_ns < called_until_ns_ && view.membership.cluster_id == 0) view.called_as = called_as_;
  return view;
}

void IdentityService::NoteCalledAs(uint32_t shard) {
  MutexLock lock(mu_);
  called_as_ = shard;
  called_until_ns_ = local_.clock->MonotonicNs() + kCallerNs;
}

std::string IdentityService::DescribeForeignCaller() const {
  if (local_.gate->state() >= State::kUninitialized) return {};
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  if (now_ns < called_until_ns_) return CalledAsShard(called_as_);
  if (now_ns >= foreign_caller_until_ns_) return {};
  return "the node at " + foreign_caller_.ToString() +
         " belongs to another cluster or shard, and calls this node as one of its members";
}

void IdentityService::NoteJob(std::string note) {
  MutexLock lock(mu_);
  job_note_ = std::move(note);
}

NodeView IdentityService::View() const {
  NodeView view = OwnView();
  if (shard_view_) view.shard = shard_view_(view.disk == identity::Disk::kIntact);
  return view;
}

void IdentityService::UpdateGate(const NodeView& self) {
  MutexLock lock(mu_);
  identity::Condition now = self.uninitialized() ? uninitialized_ : identity::ConditionOf(self);
  if (AsksAgain(local_, self) && self.fenced_by == 0)
    now = {State::kFenced,
           "the cluster has removed this node, which asks again: " + uninitialized_.reason,
           uninitialized_.advice};
  if (const std::string others = self.removed ? ClientAddresses(self) : ""; !others.empty())
    now.reason += " (its members serve clients at " + others + ")";
  const int64_t now_ns = local_.clock->MonotonicNs();
  // The call would have prevented the bootstrap if it had come earlier. An empty cluster loses
  // nothing by waiting, and must not become a second owner of the caller's slots.
  if (now.state == State::kServing && now_ns < called_until_ns_ && JoinedHere(local_, self) &&
      HasNoKeys(local_.engine->keyspace()).value_or(logged_.state == State::kWaiting)) {
    now = {State::kWaiting,
           CalledAsShard(called_as_) +
               ", and its own cluster is empty; if that was created by mistake, stop this node, "
               "empty its data directory, and start it again"};
  }
  // A job replaces the advice, which would start another recovery. Damage must still be named,
  // because it may be the reason why the job makes no progress.
  if (now.state != State::kServing && !job_note_.empty())
    now = {now.state, self.damage.empty() ? job_note_ : job_note_ + "; " + self.damage};
  if (restarting_ && now.state != State::kFenced)
    now = {State::kWaiting, "this node restarts as a member"};
  local_.gate->Set(engine::ClientGate::kIdentity, now);
  const bool same_kind = now.state == logged_.state && now.advice == logged_.advice;
  if (now == logged_ || (same_kind && now_ns - logged_ns_ < kConditionLogNs)) return;
  logged_ = now;
  logged_ns_ = now_ns;
  if (now.state == State::kServing) {
    KIWI_LOG(kInfo, "received the cluster's data, accepting clients node={}", self.self.id);
  } else if (now.state <= State::kUninitialized) {
    // Every first start passes through these states. Their conditions warn if they last.
    KIWI_LOG(kInfo, "refusing clients state=\"{}\"", now.ToString());
  } else {
    KIWI_LOG(kWarn, "refusing clients state=\"{}\"", now.ToString());
  }
  if (now.advice == identity::Advice::kCreate) {
    KIWI_LOG(
        kInfo,
        "if these nodes are new or a clone, create their cluster, and add their raft secret and "
        "TLS certificate to the command if they have them command=\"{}\"",
        CreateCommand(self));
  }
}

void IdentityService::Maintain() {
  const NodeView self = OwnView();
  UpdateGate(self);
  if (local_.cluster == nullptr || restarting_) return;
  if (!self.uninitialized()) {
    Greet(self);
    if (!AsksAgain(local_, self)) return;
  }
  // Do not contact other nodes while a recovery uploads a file to this one: a hung peer would block
  // the admin thread, which also stores each piece of the file.
  if (local_.clock->MonotonicNs() < staging_until_ns_ || entering_.exchange(true)) return;
  const bool posted = local_.cluster->admin().Post([this] {
    if (!restarting_) (void)Enter(OwnView());
    entering_ = false;
  });
  if (!posted) entering_ = false;
}

// --- Contact with other nodes ---

void IdentityService::Greet(const NodeView& self) {
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (self.removed || now_ns < next_greeting_ns_) return;
  next_greeting_ns_ = now_ns + kGreetingIntervalNs;
  const auto greet = [&](const Address& address, raft::NodeId id) {
    RemoteNodes(calls_, id).Call(address, identity::kHello, {self}, [this](const auto& other) {
      if (other.ok()) Meet(*other);
    });
  };
  for (const raft::Member& member : self.membership.members) {
    if (member.id != self.self.id && !local_.cluster->transport().StatsOf(member.id).connected)
      greet(AddressOf(member), member.id);
  }
  // A member that is connected sends no Hello, so a sole voter has to ask for its view.
  const std::optional<raft::PeerIdentity> ahead = local_.cluster->addresses().PeerAhead();
  if (ahead && identity::IsSoleVoter(self)) greet({ahead->host, ahead->port}, ahead->id);
}

void IdentityService::CheckRollback(const NodeView& self, const NodeView& other) {
  using identity::Rollback;
  Rollback rollback = Rollback::kNone;
  // Decide under the core's lock, so that the node cannot become the leader in between.
  local_.node().driver().Update([&](raft::Core& core) {
    rollback = identity::JudgeRollback(
        self, {.last_change = core.last_change_index(), .has_led = core.has_led()},
        other.membership);
    if (rollback == Rollback::kFollow) core.LoseVote();
  });
  if (rollback == Rollback::kNone) return;
  KIWI_LOG(kError,
           "this disk is an older copy, from when this node was the only voter, so the node {} "
           "told_by={}",
           rollback == Rollback::kFollow ? "follows its cluster" : "stops and keeps its data",
           other.self.id);
  if (rollback == Rollback::kFollow) return;
  local_.Retire();
  local_.cluster->admin().Post([this] { FenceFork(); });
}

// Reacts to another node's description of itself. Runs on the transport's thread, so disk work is
// posted to the admin thread. If that thread's queue is full, the next Hello retries.
void IdentityService::Meet(const NodeView& other) {
  const NodeView self = OwnView();
  if (identity::OfferedRecord(self, other) != nullptr) {
    local_.cluster->admin().Post([this, at = AddressOf(other.self)] { (void)TakeRecordOf(at); });
  } else if (const auto newest = identity::NewestKnown(other); identity::IsFencedBy(self, newest)) {
    local_.Retire();
    local_.cluster->admin().Post([this, newest] { (void)Fence(newest); });
  } else if (identity::IsCaller(self, other)) {
    MutexLock lock(mu_);
    caller_ = AddressOf(other.self);
    caller_until_ns_ = local_.clock->MonotonicNs() + kCallerNs;
  } else if (identity::IsSoleVoter(self)) {
    CheckRollback(self, other);
  }
}

Status IdentityService::NoteIntroduction(const identity::Introduce& introduction) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  const raft::Membership group = OwnView().membership;
  if (introduction.cluster_id != group.cluster_id)
    return Invalid("the node belongs to another cluster");
  for (const identity::Whereabouts& node : introduction.nodes)
    KIWI_RETURN_IF_ERROR(identity::CheckMember(node.member));
  for (const auto& [shard, generation, member] : introduction.nodes) {
    if (shard == group.shard && generation == group.generation && member.id != self_.id)
      cluster->addresses().AddRecord(member);
  }
  if (note_whereabouts_) note_whereabouts_(introduction.nodes);
  return {};
}

void IdentityService::OnCall(std::string_view method, std::string request, Reply reply) {
  Dispatch(method, /*from=*/0, std::move(request),
           [reply = std::move(reply)](Result<std::string> result) { reply({std::move(result)}); });
}

void IdentityService::Send(const Address& to, const rpc::Spec& method, std::string request,
                           rpc::Done<std::string> done) {
  if (to == AddressOf(self_))
    return DispatchHere(method.name, /*from=*/0, std::move(request), std::move(done));
  if (calls_ == nullptr) return done(local_.RequireCluster().status());
  RemoteNodes(calls_).Send(to, method, std::move(request), std::move(done));
}

runtime::Service* IdentityService::admin() const {
  return local_.cluster != nullptr ? &local_.cluster->admin() : nullptr;
}

void IdentityService::Audit(std::string_view action) {
  if (OwnView().uninitialized()) return;
  audit_->AddRecovery(action);
  KIWI_LOG(kInfo, "serving a request of a recovery request={}", action);
}

Result<NodeView> IdentityService::OnHello(const identity::Hello& hello) {
  if (hello.from && local_.cluster != nullptr) Meet(*hello.from);
  NodeView view = View();
  if (hello.from && identity::IsForeignCaller(view, *hello.from)) {
    MutexLock lock(mu_);
    foreign_caller_ = AddressOf(hello.from->self);
    foreign_caller_until_ns_ = local_.clock->MonotonicNs() + kCallerNs;
  }
  // Start accepting clients before replying: once the caller sees from the reply that this node has
  // data, it will report the node as serving.
  if (local_.gate->state() != identity::State::kServing) UpdateGate(view);
  if (hello.whole_record && view.record) view.record = local_.engine->disk().identity().token;
  // Check again: if a join token was accepted meanwhile, view.record may already hold the token for
  // the next start.
  if (restarting_) return Restarting();
  return view;
}

// --- This node's disk ---

Status IdentityService::Enter(const NodeView& self) {
  const std::vector<identity::Surveyed> contacts =
      identity::Survey(*this, identity::ContactsOf(self), {self});
  const auto offer = std::ranges::find_if(contacts, [&self](const identity::Surveyed& contact) {
    return contact.view && identity::OfferedRecord(self, *contact.view) != nullptr;
  });
  identity::Step step = identity::NextStep(self, contacts);
  Status status(StatusCode::kBusy, step.condition.reason);
  if (offer != contacts.end()) {
    status = TakeRecordOf(offer->address);
    step.condition = {State::kUninitialized, std::string(status.message())};
  } else if (step.action == identity::Step::Action::kAsk) {
    if (asking_.exchange(true)) return {StatusCode::kBusy, "this node is already asking to join"};
    status = AskForToken(self, step.leader);
    asking_ = false;
    step.condition.reason += " (" + std::string(status.message()) + ")";
    if (status.code() == StatusCode::kInvalidArgument)
      step.condition.advice = identity::Advice::kAdd;
  } else if (step.action == identity::Step::Action::kBootstrap &&
             local_.clock->MonotonicNs() - started_ns_ >= kListenNs) {
    status = Bootstrap(OwnView(), contacts, /*automatic=*/true);
    step.condition = {State::kUninitialized, std::string(status.message()),
                      identity::Advice::kCreate};
  }
  MutexLock lock(mu_);
  if (!status.ok()) uninitialized_ = std::move(step.condition);
  return status;
}

Status IdentityService::TakeRecordOf(const Address& initial_member) {
  if (restarting_) return Restarting();
  const auto other =
      identity::Survey(*this, {&initial_member, 1}, {.whole_record = true}).front().view;
  const JoinToken* const record = other ? identity::OfferedRecord(OwnView(), *other) : nullptr;
  if (record != nullptr) return Take(*record);
  return {StatusCode::kBusy, initial_member.ToString() + " no longer offers its bootstrap record"};
}

// Asks the leader to admit this node. Admission changes the membership, so this first checks that
// the node would be able to restart.
Status IdentityService::AskForToken(NodeView self, const Address& leader) {
  if (restarting_) return Restarting();
  KIWI_ASSIGN_OR_RETURN(const NextStart start, ReadNextStart());
  self.peers.cluster_enabled = start.peers.cluster_enabled;
  self.peers.bootstrap = start.peers.bootstrap;
  KIWI_ASSIGN_OR_RETURN(const JoinToken token, Ask(leader, identity::kAskToJoin, self));
  return Take(token);
}

Status IdentityService::Bootstrap(const NodeView& self, std::span<const identity::Surveyed> others,
                                  bool automatic) {
  std::vector<identity::Surveyed> initial_members = {
      {.address = AddressOf(self.self), .view = self}};
  for (const identity::Surveyed& other : others) {
    if (!other.view || other.view->self != self.self) initial_members.push_back(other);
  }
  KIWI_ASSIGN_OR_RETURN(const JoinToken record,
                        identity::PlanBootstrap(initial_members, 0, 1, kEntropy));
  // With cluster-enabled, a clone is bootstrapped only on an operator's request, because clients of
  // the original cluster may still be redirected to these addresses.
  if (automatic && !record.staged.empty() && peers_.cluster_enabled)
    return Invalid("with cluster-enabled yes, a clone is not bootstrapped automatically");
  KIWI_LOG(kInfo, "bootstrapping a cluster cluster={} members={}", record.membership.cluster_id,
           record.reservations.size());
  return identity::Deliver(*this, initial_members, record);
}

Status IdentityService::Create(std::vector<Address> others) {
  if (restarting_) return Restarting();
  if (others.empty()) others = CurrentPeers().listed;
  while (true) {
    const std::vector<identity::Surveyed> nodes = identity::Survey(*this, others);
    const NodeView self = OwnView();
    if (!self.listening && identity::CheckListened(nodes).ok())
      return Bootstrap(self, nodes, /*automatic=*/false);
    if (!local_.Never().Pause(kListenPause))
      return {StatusCode::kBusy, "the node is shutting down"};
  }
}

Status IdentityService::Join(const std::vector<Address>& contacts) {
  KIWI_RETURN_IF_ERROR(local_.RequireCluster().status());
  const runtime::Deadline deadline = local_.After(kJoinNs * 1ns);
  while (!restarting_) {
    NodeView self = OwnView();
    if (!self.uninitialized())
      return Invalid("this node has data; only an uninitialized node can join a cluster");
    self.peers.listed = contacts;
    self.peers.may_add = true;
    self.peers.bootstrap = false;
    Status asked = Enter(self);
    if (asked.code() == StatusCode::kConfig) return Invalid(std::string(asked.message()));
    if (asked.ok() || asked.code() == StatusCode::kInvalidArgument || !deadline.Pause(kJoinPause))
      return asked;
  }
  return Restarting();
}

Result<NextStart> IdentityService::ReadNextStart() const {
  Result<NextStart> start = next_start_();
  if (start.ok()) return start;
  return Status(StatusCode::kConfig,
                "it could not start again: " + std::string(start.status().message()));
}

Result<identity::Peers> IdentityService::CheckRestart(bool needs_keys) const {
  KIWI_ASSIGN_OR_RETURN(const NextStart start, ReadNextStart());
  KIWI_RETURN_IF_ERROR(local_.engine->disk().CheckFreeSpace());
  if (needs_keys) KIWI_RETURN_IF_ERROR(start.keys->CheckHas(local_.engine->disk().needed_keys()));
  return start.peers;
}

Status IdentityService::Take(const JoinToken& token) {
  MutexLock lock(disk_mu_);
  NodeView self = OwnView();
  const datadir::Identity stored = local_.engine->disk().identity();
  if (restarting_) return stored.token == token ? Status() : Restarting();
  if (identity::HasTaken(self, token)) return {};
  // The join token takes effect only when this node restarts, so check the token against the
  // configuration that the restart will read.
  KIWI_ASSIGN_OR_RETURN(const NextStart start, ReadNextStart());
  self.peers = start.peers;
  KIWI_RETURN_IF_ERROR(identity::CheckToken(self, token));
  // Reload the encryption keys. Key rotations skip uninitialized nodes, so the key that this node
  // read at startup may have been retired since.
  if (self.uninitialized()) local_.engine->disk().keys().Replace(*start.keys);
  const datadir::Identity next =
      datadir::IdentityFor(self, local_.engine->disk().configured_id(), token);
  if (next.keeps_log() && !local_.engine->disk().log_on_disk())
    KIWI_RETURN_IF_ERROR(local_.engine->StageOwn());
  KIWI_LOG(
      kInfo,
      "accepted a join token, restarting as a member node={} cluster={} shard={} generation={}",
      next.node_id, token.membership.cluster_id, token.membership.shard,
      identity::GenerationNumber(token.membership.generation));
  // SetIdentity may have stored the join token even if it fails, so restart in either case.
  restarting_ = true;
  local_.Retire();
  UpdateGate(self);
  Status status = local_.engine->disk().SetIdentity(next);
  const bool posted = admin() != nullptr && admin()->Post([this] {
    runtime::Pause(kReplyPause);
    restart_();
  });
  if (!posted) restart_();
  return status;
}

Status IdentityService::Fence(const raft::Membership& successor) {
  MutexLock lock(disk_mu_);
  if (restarting_) return Restarting();
  datadir::Identity fenced = local_.engine->disk().identity();
  if (identity::IsFencedBy(OwnView(), successor)) fenced.fenced_by = successor.generation;
  if (fenced.fenced_by == 0) return {};
  local_.Retire();
  Status status = local_.engine->disk().SetIdentity(fenced);
  UpdateGate(OwnView());
  return status;
}

void IdentityService::FenceFork() {
  MutexLock lock(disk_mu_);
  datadir::Identity fenced = local_.engine->disk().identity();
  if (restarting_ || fenced.forked) return;
  fenced.forked = true;
  fenced.fenced_by = identity::NewestKnown(OwnView()).generation;
  if (const Status stored = local_.engine->disk().SetIdentity(fenced); !stored.ok())
    KIWI_LOG(kError, "cannot record that this disk is fenced error=\"{}\"", stored.ToString());
  UpdateGate(OwnView());
}

Result<std::string> IdentityService::ReadStaged(uint64_t offset) {
  if (offset == 0) Audit("read-data");
  MutexLock lock(disk_mu_);
  if (restarting_) return Restarting();
  return local_.engine->disk().staged().Read(offset);
}

Result<std::string> IdentityService::Stage(FunctionRef<Status()> write) {
  MutexLock lock(disk_mu_);
  if (restarting_) return Restarting();
  staging_until_ns_ = local_.clock->MonotonicNs() + kRestartNs;
  const Status status = write();
  Result<std::string> name = local_.engine->disk().RefreshStaged();
  KIWI_RETURN_IF_ERROR(status);
  return name;
}

// --- Other nodes' disks ---

Result<JoinToken> IdentityService::Admit(const NodeView& node) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  if (!local_.node().is_leader()) return cluster->manager().NotLeader();
  if (cluster->set().IsSurplus(node.self.raft_host)) {
    return Status(StatusCode::kBusy, "the leader's raft.size-file allows only " +
                                         std::to_string(cluster->set().size()) + " nodes");
  }
  // A cache node would acknowledge writes that it does not store, and a durable one stops healing.
  if (node.peers.cache != peers_.cache) {
    return Status(StatusCode::kInvalidArgument,
                  "set storage.backend memory on all nodes or on none; this node differs from the "
                  "leader");
  }
  raft::Membership membership = local_.node().membership();
  membership.Put(self_);  // A leader that started alone may have no address in its record yet.
  const raft::Member* const known = FindAsker(membership, node);
  const bool running = known != nullptr && IsRunning(cluster->transport().StatsOf(known->id));
  KIWI_ASSIGN_OR_RETURN(JoinToken token,
                        identity::Admit(membership, self_.id, node, known, running, kEntropy));
  if (known != nullptr && !IsNumericAddress(known->raft_host)) {
    raft::Member named = *token.membership.Find(known->id);
    named.raft_host = known->raft_host;
    token.membership.Put(named);
  }
  KIWI_RETURN_IF_ERROR(Commit(token));
  return token;
}

// Adds the node named in `token` to the cluster as a learner, and then stores the committed
// membership in `token`.
Status IdentityService::Commit(JoinToken& token) {
  KIWI_DCHECK(!token.reservations.empty(), "the join token must admit a node");
  const raft::Member member = *token.membership.Find(token.reservations.front().node);
  KIWI_RETURN_IF_ERROR(local_.cluster->manager().PutLearner(member));
  const std::string address = AddressOf(member).ToString();
  audit_->AddAdmission(member.id, address);
  KIWI_LOG(kInfo, "admitted a node as a learner node={} address={}", member.id, address);
  if (!local_.cluster->has_secret()) {
    KIWI_LOG(kWarn,
             "without raft.secret, any process that reaches the raft port can join the "
             "cluster and copy its data");
  }
  token.membership = local_.node().membership();
  const raft::Member* const now = token.membership.Find(member.id);
  if (now != nullptr && now->disk_id == member.disk_id) return {};
  return {StatusCode::kBusy, "the membership has changed again"};
}

Status IdentityService::Replace(raft::NodeId id, Address address) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  KIWI_RETURN_IF_ERROR(cluster->manager().PrepareToLose(id, /*force=*/false));
  const raft::Membership membership = local_.node().membership();
  const raft::Member* const known = membership.Find(id);
  if (known == nullptr) return {StatusCode::kNotFound, "no " + Named(id)};
  if (address.port == 0) address = AddressOf(*known);
  // Wait up to kRestartNs for the target node to answer. It may have asked to join on its own, in
  // which case it is restarting now.
  const runtime::Deadline deadline = local_.After(kRestartNs * 1ns);
  std::optional<NodeView> node;
  do {
    node = identity::Survey(*this, {&address, 1}).front().view;
  } while (!node && deadline.Pause(kJoinPause));
  if (!node) {
    return cluster->manager().PutLearner({.id = id,
                                          .raft_host = address.host,
                                          .raft_port = address.port,
                                          .disk_id = identity::NewId(kEntropy)});
  }
  KIWI_ASSIGN_OR_RETURN(node->peers, identity::SurveyRestart(*this, address, /*needs_keys=*/false));
  KIWI_ASSIGN_OR_RETURN(JoinToken token,
                        identity::Appoint(membership, self_.id, *node, id, kEntropy));
  KIWI_RETURN_IF_ERROR(Commit(token));
  const Status taken = Ask(address, identity::kAdopt, token).status();
  // Ignore a failed Adopt if the target node has meanwhile asked to join on its own. In that case,
  // the membership has a different disk id for it than the token does.
  const raft::Membership now = local_.node().membership();
  const raft::Member* const reserved = now.Find(id);
  const bool asked = reserved != nullptr && reserved->disk_id != token.membership.Find(id)->disk_id;
  return taken.ok() || asked ? Status() : Status(StatusCode::kBusy, std::string(taken.message()));
}

}  // namespace kiwi::membership
