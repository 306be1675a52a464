// The node's life with others: messages, time, leadership, reads that need a quorum, membership.
#include <algorithm>
#include <chrono>
#include <limits>
#include <utility>

#include "base/log.h"
#include "raft/node/node.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kTicksBetweenTime = 5;
// A read whose moment is confirmed waits so many times longer for this node to come that far.
constexpr int64_t kPatienceBehind = 20;
constexpr int64_t kEndOfTime = std::numeric_limits<int64_t>::max();

}  // namespace

// --- what follows from a call of the core ---

Node::PendingActions Node::ProcessReady() {
  // Before anybody hears a vote of this node.
  if (!log_used() && core_->term() > first_term_) NoteLogUsed();
  TakeReadys();
  AskReads();
  TakeReadys();
  const bool may_batch = BeginLeading();
  UpdateReadAllowed();
  if (log_maybe_truncated_.load() && !core_->log_maybe_truncated()) {
    KIWI_LOG(kInfo, "this node has caught up with the leader and votes again term={}",
             core_->term());
    log_maybe_truncated_ = false;
  }
  if (core_->diverged() != std::exchange(diverged_, core_->diverged()) && diverged_) {
    KIWI_LOG(
        kWarn,
        "the leader lacks entries that this node has as committed, because an operator accepted "
        "their loss: the leader's data will replace those of this node committed={} leader={}",
        core_->commit_index(), core_->leader());
  }
  PendingActions actions;
  actions.log = !next_work_.empty() || may_batch;
  actions.apply = !committed_.empty();
  for (const Committed& c : committed_) {
    actions.fast = actions.fast && c.ours && !c.origin.slow;
  }
  if (!reads_.empty()) {
    reads_.TakeReady(applied_index(), &actions.reads);
    if (fresh_ns_.load(std::memory_order_relaxed) != reads_.fresh_ns()) {
      fresh_ns_.store(reads_.fresh_ns(), std::memory_order_release);
      refreshing_ = false;
    }
  }
  if (!core_->error().ok()) {
    reads_.TakeBehind(kEndOfTime, &actions.late_reads);
    if (!storage_failed()) actions.read_error = core_->error();
  }
  return actions;
}

void Node::Dispatch(const PendingActions& actions) {
  // The owner looks once more after it lets go.
  if (actions.log && !writer_.owned()) writer_.Wake();
  if (actions.apply) schedule_apply_(actions.fast);
  for (const ReadQueue::Ready& read : actions.reads) read.waiter->ReadReady(read.proof);
  for (ReadWaiter* read : actions.late_reads) read->ReadRefused();
  // Nothing more would be applied: whoever waits for that is told.
  if (!actions.read_error.ok()) StorageFailed(actions.read_error);
}

void Node::SendAll(std::vector<Message>* messages) {
  for (Message& message : *messages) {
    meter_.OnSent(message);
    if (message.type == MessageType::kSnapshot) {
      peers_->SendSnapshot(std::move(message));
    } else {
      peers_->Send(std::move(message));
    }
  }
  messages->clear();
}

void Node::OnSoftState(const SoftState& state) {
  meter_.OnSoftState(state, clock_->MonotonicNs());
  const NodeId before = leader_.exchange(state.leader, std::memory_order_acq_rel);
  if (before == state.leader) return;
  KIWI_LOG(kInfo, "leader changed leader={} term={} node={} applied={}", state.leader,
           core_->term(), options_.core.id, applied_index());
  // What was under way in the old leadership may have been committed or not.
  if (before == options_.core.id) {
    for (InFlight& entry : in_flight_) FailAll(&entry.proposals, ProposalError::kUnknown);
  }
  FailForwarded();
  if (peers_ != nullptr) peers_->LeaderChanged(state.leader == options_.core.id);
  if (state.leader != kNoNode) {
    batching_blocked_ = false;
    blocked_since_ns_ = 0;
  }
}

// --- time ---

void Node::CatchUpTicks() {
  const int64_t passed_ns = clock_->MonotonicNs() - tick_base_ns_;
  const auto due = static_cast<uint64_t>(passed_ns / (options_.tick_ms * 1'000'000));
  if (due <= ticks_) return;
  if (!retired_.load() && log_identity_verified_.load()) core_->Tick(due - ticks_);
  ticks_ = due;
}

// A new leader builds no entry before it has applied all entries of those before it: what it
// decides for every node, such as the time, follows from them. True: from now on it does.
bool Node::BeginLeading() {
  const Term term = core_->term();
  if (core_->role() != Role::kLeader || batching_term_ == term || applied_term_.load() != term) {
    return false;
  }
  batching_term_ = term;
  batching_blocked_ = false;
  throttle_.Clear();
  entry_clock_.BeginLeading();
  TellTime();
  return true;
}

void Node::TellTime() {
  if (core_->role() != Role::kLeader || batching_term_ != core_->term()) return;
  if (membership_.members.size() < 2) return;
  const int64_t now_us = entry_clock_.WallUs();
  entry_clock_.Heard(now_us);
  peers_->TellTime(now_us);
}

void Node::TickThread() {
  const auto tick = std::chrono::milliseconds(options_.tick_ms);
  while (!stopping_.load()) {
    std::this_thread::sleep_for(tick);
    PendingActions actions;
    bool snapshot_wanted = false;
    {
      MutexLock lock(core_mu_);
      CatchUpTicks();
      snapshot_wanted = TakeSnapshotRequest();
      if (std::exchange(campaigns_first_, false)) (void)core_->Campaign();
      if (ticks_ % kTicksBetweenTime == 0) TellTime();
      actions = ProcessReady();
      ExpireWaiting(clock_->MonotonicNs(), &actions);
    }
    Dispatch(actions);
    if (snapshot_wanted) RequestCheckpoint(MayBlock::kNo);
  }
}

// Returns true once for each index after which a follower needs a snapshot.
bool Node::TakeSnapshotRequest() {
  const LogIndex wanted = core_->SnapshotWanted();
  if (wanted == 0 || applied_index() <= wanted) return false;
  return std::exchange(snapshot_asked_, wanted) != wanted;
}

// What waits for a leader is refused after a while, and tried again until then.
void Node::ExpireWaiting(int64_t now_ns, PendingActions* actions) {
  const int64_t patience_ns = options_.leader_wait_ms * 1'000'000;
  if (blocked_since_ns_ != 0 && now_ns - blocked_since_ns_ > patience_ns) {
    RefuseWaiting(ProposalError::kNotLeader);
  } else if (batching_blocked_.exchange(false)) {
    actions->log = true;
  }
  refreshing_ = false;
  if (reads_.empty()) return;
  reads_.TakeLate(now_ns - patience_ns, &actions->late_reads);
  // A node that is behind catches up, unless nobody sends it anything or it cannot write.
  const bool hopeless = leader() == kNoNode || storage_failed();
  const int64_t behind_ns = hopeless ? patience_ns : kPatienceBehind * patience_ns;
  reads_.TakeBehind(now_ns - behind_ns, &actions->late_reads);
}

// --- messages ---

void Node::Step(Message message) {
  if (message.type == MessageType::kSnapshot) {  // comes with its state, through SnapshotStaged
    KIWI_LOG(kWarn, "ignored a snapshot message that came outside a snapshot transfer from={}",
             message.from);
    return;
  }
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (!Listens()) return;
    CatchUpTicks();
    const NodeId from = message.from;
    meter_.OnReceived(message);
    KIWI_LOG(kTrace, "message received from={} type={} term={} index={} entries={}", from,
             static_cast<int>(message.type), message.term, message.index, message.entries.size());
    // One that was joined to a cluster begins with a snapshot: what lay before the log's first entry
    // (the seed of the keyspace's order) is in no entry.
    if (message.type == MessageType::kAppend && message.index == 0 && membership_.voters.empty()) {
      return;
    }
    if (const Status s = core_->Step(std::move(message)); !s.ok()) {
      KIWI_LOG(kWarn, "ignored an invalid Raft message from={} error=\"{}\"", from, s.ToString());
    }
    actions = ProcessReady();
  }
  Dispatch(actions);
}

void Node::OnUnreachable(NodeId peer) {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    CatchUpTicks();
    core_->ReportUnreachable(peer);
    actions = ProcessReady();
  }
  Dispatch(actions);
}

void Node::ReportSnapshot(NodeId peer, bool success) {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    core_->ReportSnapshot(peer, success);
    actions = ProcessReady();
  }
  Dispatch(actions);
}

// --- forwarded writes ---

void Node::OnForward(NodeId from, std::string proposals) {
  const bool leads = is_leader();
  forwarder_.Receive(from, std::move(proposals), leads, feature_level(),
                     [this](Proposal* proposal) { Propose(proposal); });
  if (leads && !writer_.owned()) writer_.Wake();
}

void Node::OnForwardAnswer(std::string_view answer) {
  MutexLock lock(core_mu_);  // it may name all that is under way, as FailForwarded does
  bool leader_changes = false;
  for (const auto& [proposal, error] : forwarder_.under_way().TakeRefused(answer)) {
    const bool elsewhere = error == ProposalError::kNotLeader || error == ProposalError::kShutdown;
    leader_changes = leader_changes || elsewhere;
    // It was not proposed there: another leader may take it.
    if (!elsewhere || !queue_.Push(proposal)) proposal->Failed(error);
  }
  if (leader_changes) BlockBatching();  // until the next tick: who leads has to become known first
}

void Node::OnForwardDown(NodeId peer) {
  MutexLock lock(core_mu_);
  peers_synced_.erase(peer);  // it may come back with another log
  if (peer == leader()) FailForwarded();
}

void Node::FailForwarded() {
  std::vector<Proposal*> lost = forwarder_.under_way().TakeAll();
  FailAll(&lost, ProposalError::kUnknown);
}

void Node::OnForwardUp() {
  batching_blocked_ = false;
  writer_.Wake();
}

// --- reads ---

void Node::AskReads() {
  if (!reads_.WantsToAsk()) return;
  const int64_t now_ns = clock_->MonotonicNs();
  if (peers_ != nullptr) CatchUpTicks();  // a lease is judged by this moment
  if (read_mode_.load() == ReadMode::kLease && core_->LeaseReadAllowed()) {
    reads_.ConfirmNew(core_->commit_index(), now_ns);
  } else if (const Result<uint64_t> token = core_->ReadIndex(); token.ok()) {
    reads_.Asked(*token, now_ns);
  }
}

void Node::AwaitRead(ReadWaiter* waiter) {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (stopping_.load()) {
      actions.late_reads.push_back(waiter);
    } else {
      if (peers_ != nullptr) CatchUpTicks();
      reads_.Add(waiter, clock_->MonotonicNs());
      actions = ProcessReady();
    }
  }
  Dispatch(actions);
}

// Renewed at half of the bound: an answer that comes in time spares the readers the wait for it.
bool Node::FreshWithin(int64_t staleness_ns) {
  const int64_t fresh_ns = fresh_ns_.load(std::memory_order_acquire);
  if (fresh_ns == ReadQueue::kNever) return false;
  const int64_t age_ns = clock_->MonotonicNs() - fresh_ns;
  if (age_ns > staleness_ns) return false;
  if (age_ns > staleness_ns / 2 && !refreshing_.load(std::memory_order_relaxed) &&
      !refreshing_.exchange(true)) {
    RefreshReads();
  }
  return true;
}

void Node::RefreshReads() {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (stopping_.load() || retired_.load()) return;
    reads_.Refresh();
    actions = ProcessReady();
  }
  Dispatch(actions);
}

// --- leadership and membership ---

bool Node::MembershipNamesLog() const {
  const Member* const self = membership_.Find(options_.core.id);
  if (self == nullptr || self->incarnation == options_.incarnation) return true;
  return self->incarnation == 0 && membership_.index > 0;  // it is yet to be recorded
}

void Node::NoteLogUsed() {
  log_used_.store(true, std::memory_order_release);
  if (peers_ != nullptr) peers_->MembersChanged(membership_);
}

void Node::BeginCluster(const Membership& first) {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    if (core_->term() > first_term_ || membership_.index > 0) return;
    core_->SetFirstMembership(first);
    TakeMembership(first);
    next_work_.membership = first;
    next_work_.must_sync = true;
    actions = ProcessReady();
  }
  Dispatch(actions);
}

void Node::MarkLogComplete() {
  MutexLock lock(core_mu_);
  core_->MarkLogComplete();
  log_maybe_truncated_ = false;
}

Node::Furthest Node::FurthestPeer() const {
  Furthest best;
  for (const Core::PeerProgress& peer : core_->GetProgress()) {
    if (peer.id == options_.core.id || peer.learner || !peer.recently_active) continue;
    if (best.id == kNoNode || peer.match > best.match) best = {peer.id, peer.match};
  }
  return best;
}

Status Node::TransferLeadership(NodeId target) {
  PendingActions actions;
  Status status;
  {
    MutexLock lock(core_mu_);
    CatchUpTicks();
    if (target == kNoNode) target = FurthestPeer().id;
    if (target == kNoNode) return {StatusCode::kUnavailable, "no other voter is reachable"};
    status = core_->TransferLeadership(target);
    actions = ProcessReady();
  }
  Dispatch(actions);
  return status;
}

void Node::StepDown(int64_t timeout_ms) {
  if (peers_ == nullptr || !is_leader() || !TransferLeadership(kNoNode).ok()) return;
  const int64_t deadline_ns = clock_->MonotonicNs() + timeout_ms * 1'000'000;
  while (is_leader() && clock_->MonotonicNs() < deadline_ns) {
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
}

void Node::RefuseClients() {
  PendingActions actions;
  {
    MutexLock lock(core_mu_);
    RefuseWaiting(ProposalError::kNotLeader);
    FailForwarded();
    reads_.TakeAll(&actions.late_reads);
  }
  Dispatch(actions);
}

Membership Node::membership() const {
  MutexLock lock(core_mu_);
  return membership_;
}

std::optional<Member> Node::FindMember(NodeId id) const {
  MutexLock lock(core_mu_);
  const Member* const member = membership_.Find(id);
  return member != nullptr ? std::optional<Member>(*member) : std::nullopt;
}

size_t Node::Replicas::With(LogIndex index) const {
  if (!known_) return assumed_;
  if (index == 0) return active_;
  return static_cast<size_t>(std::count_if(matches_.begin(), matches_.end(),
                                           [index](LogIndex match) { return match >= index; }));
}

Node::Replicas Node::CountReplicas() const {
  Replicas replicas;
  MutexLock lock(core_mu_);
  replicas.known_ = core_->role() == Role::kLeader;
  replicas.assumed_ = membership_.voters.size() / 2;
  if (!replicas.known_) return replicas;
  for (const Core::PeerProgress& peer : core_->GetProgress()) {
    if (peer.id == options_.core.id) continue;
    replicas.active_ += peer.recently_active;
    replicas.matches_.push_back(peer.match);
  }
  return replicas;
}

LogIndex Node::SyncedIndex(LogIndex wanted) {
  if (!options_.log_on_disk) return 0;
  // What is not committed may yet be replaced.
  const LogIndex index = std::min(writer_.synced(), commit_index_.load(std::memory_order_acquire));
  if (index < wanted) writer_.WantSync();  // the log thread looks a few times a second
  return index;
}

Node::Replicas Node::CountSynced() const {
  Replicas replicas;
  replicas.known_ = true;
  MutexLock lock(core_mu_);
  for (const auto& [peer, index] : peers_synced_) {
    if (peer == id() || membership_.Find(peer) == nullptr) continue;
    ++replicas.active_;
    replicas.matches_.push_back(index);
  }
  return replicas;
}

void Node::AskSynced(LogIndex wanted) {
  if (peers_ == nullptr) return;
  MutexLock lock(core_mu_);
  for (const Member& member : membership_.members) {
    if (member.id == id()) continue;
    const auto told = peers_synced_.find(member.id);
    if (told == peers_synced_.end() || told->second < wanted) peers_->AskSynced(member.id, wanted);
  }
}

void Node::OnSyncedTold(NodeId from, LogIndex index) {
  MutexLock lock(core_mu_);
  peers_synced_[from] = index;
}

Result<ProposeResult> Node::ProposeConfChange(const ConfChange& change) {
  PendingActions actions;
  Result<ProposeResult> result = Status(StatusCode::kAborted, "not proposed");
  {
    MutexLock lock(core_mu_);
    result = core_->ProposeConfChange(change);
    actions = ProcessReady();
  }
  Dispatch(actions);
  return result;
}

void Node::TakeMembership(const Membership& membership) {
  membership_ = membership;
  const uint64_t level = membership_.FeatureLevel();
  if (const uint64_t before = feature_level_.exchange(level); before != level) {
    KIWI_LOG(kInfo, "feature level of the cluster changed from={} to={}", before, level);
  }
}

void Node::ApplyConfChange(const Entry& entry) {
  Result<ConfChange> change = DecodeConfChange(entry.bytes());
  KIWI_CHECK(change.ok(), "a committed membership change does not decode");
  MutexLock lock(core_mu_);
  Result<Membership> next = core_->ApplyConfChange(*change);
  if (!next.ok()) {
    KIWI_LOG(kWarn, "ignored a membership change that is no longer valid index={} error=\"{}\"",
             entry.index, next.status().ToString());
    return;
  }
  if (next->index <= membership_.index) return;  // contained already
  TakeMembership(*next);
  next_work_.membership = *next;
  next_work_.must_sync = true;  // its peers hear of it then, see Persisted
  UpdateReadAllowed();          // before anybody who is new can acknowledge a write
  KIWI_LOG(kInfo, "membership changed index={} voters={} learners={}", entry.index,
           membership_.voters.size(), membership_.learners.size());
}

// --- snapshots ---

Status Node::SnapshotStaged(Message message, std::unique_ptr<SnapshotStage> stage) {
  PendingActions actions;
  Status stepped;
  std::shared_ptr<SnapshotStage> offered = std::move(stage);
  bool taken = false;
  {
    MutexLock lock(core_mu_);
    if (stopping_.load()) {
      stepped = {StatusCode::kAborted, "the server is shutting down"};
    } else {
      CatchUpTicks();
      staged_ = offered;
      stepped = core_->Step(std::move(message));
      actions = ProcessReady();
      staged_ = nullptr;
      taken = next_work_.stage == offered;
    }
  }
  if (!taken) {  // removed here: with no lock held
    offered->NotTaken();
    offered = nullptr;
  }
  Dispatch(actions);
  return stepped;
}

void Node::TakeSnapshot(Ready* ready) {
  KIWI_CHECK(staged_ != nullptr, "the core takes a snapshot that nobody staged");
  next_work_.entries.clear();
  next_work_.snapshot = std::move(ready->snapshot);
  next_work_.membership.reset();
  next_work_.stage = staged_;
  next_work_.must_sync = true;
  compact_to_ = {};
}

void Node::InstallSnapshot(Committed& committed) {
  const SnapshotMeta& meta = committed.snapshot;
  entry_clock_.Observe(committed.stage->clock());
  const Status status = machine_->InstallSnapshot(*committed.stage);
  if (!status.ok()) {
    KIWI_LOG(kError,
             "cannot install a snapshot that the Raft log has accepted, stopping this node "
             "index={} error=\"{}\"",
             meta.index, status.ToString());
    KIWI_CHECK(false, "the log has taken a snapshot that the state machine cannot");
  }
  since_checkpoint_ = {};
  applied_term_.store(meta.term, std::memory_order_relaxed);
  applied_index_.store(meta.index, std::memory_order_release);
  KIWI_LOG(kInfo, "snapshot installed index={} term={}", meta.index, meta.term);
  MutexLock lock(core_mu_);
  // Their entries may be among those that are not applied one by one any more.
  FailForwarded();
  TakeMembership(meta.membership);
  if (peers_ != nullptr) peers_->MembersChanged(membership_);
}

}  // namespace kiwi::raft
