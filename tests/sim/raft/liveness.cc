// Checks liveness, because doing nothing would satisfy safety. At the end of each run a quorum of
// nodes is restarted and healed, while all others stay unreachable. That quorum must then elect,
// commit and converge within a bounded number of ticks, and settle every write.
#include <algorithm>

#include "raft/core/core.h"
#include "raft/core/quorum.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {

using raft::Role;

namespace {

constexpr uint64_t kElectionsMax = 40;  // the bound, in election timeouts

}  // namespace

// Without pre-vote and check-quorum, a node that does not know of its removal may disrupt the
// others forever (dissertation 4.2.3).
bool Simulation::Disturbs(const Node& suspect) const {
  if (profile_.core.pre_vote || profile_.core.check_quorum || !suspect.up) return false;
  if (!raft::IsVoter(suspect.raw->membership(), suspect.id)) return false;
  return std::none_of(nodes_.begin(), nodes_.end(), [&](const auto& node) {
    if (node->id == suspect.id) return raft::IsVoter(LatestConf(), node->id);
    return !node->up || raft::IsVoter(node->raw->membership(), suspect.id);
  });
}

// Returns true if a node is down, awaits its first membership, or has an unapplied membership
// change.
bool Simulation::MembershipMayChange() const {
  return std::any_of(nodes_.begin(), nodes_.end(), [this](const auto& node) {
    if (!node->up || (donated_ && node->raw->membership().voters.empty())) return true;
    const auto& log = node->raw->log();
    std::vector<Entry> entries;
    const LogIndex from = std::max(node->raw->applied_index() + 1, log.FirstIndex());
    if (!log.Read(from, log.LastIndex() + 1, raft::kNoLimit, &entries).ok() && damages_)
      return true;
    return std::any_of(entries.begin(), entries.end(),
                       [](const Entry& e) { return e.type == raft::EntryType::kConfChange; });
  });
}

std::set<NodeId> Simulation::DrawCore() {
  std::set<NodeId> core;
  for (const auto& node : nodes_) {
    if (!node->corrupt && !Disturbs(*node)) core.insert(node->id);
  }
  if (damages_ || random_.OneIn(2)) return core;
  // Unless a change is pending, leave out as many nodes as every known configuration can spare.
  if (MembershipMayChange()) return core;
  for (int i = 0; i < 3; ++i) {
    const NodeId out = 1 + random_.Below(nodes_.size());
    std::set<NodeId> fewer = core;
    fewer.erase(out);
    const bool enough = std::all_of(nodes_.begin(), nodes_.end(), [&](const auto& node) {
      return raft::QuorumVote(node->raw->membership(), [&](NodeId id) {
               return fewer.contains(id) ? raft::Vote::kGranted : raft::Vote::kRejected;
             }) == raft::VoteResult::kWon;
    });
    if (enough) core = fewer;
  }
  return core;
}

void Simulation::CheckLiveness() {
  // A node whose disk is full or that waits for its restart counts as up again.
  LeaveOutEmptied();
  if (damages_) DamageAtEnd();
  const std::set<NodeId> core = DrawCore();
  const bool lost =
      std::any_of(nodes_.begin(), nodes_.end(), [](auto& n) { return n->log_maybe_truncated; });
  if (lost && (core.size() < nodes_.size() || MembershipMayChange() || !CompleteLogQuorum())) {
    return;  // An operator must decide.
  }
  // An emptied node needs a snapshot, but none can exist until the first entries are committed.
  if (lost && invariants_.CommittedIndex() < 2) return;
  healing_ = true;
  clogged_.clear();
  cuts_in_flight_ = true;
  blocked_.clear();
  for (const auto& a : nodes_) {
    for (const auto& b : nodes_) {
      if (core.contains(a->id) != core.contains(b->id)) blocked_.insert({a->id, b->id});
    }
  }
  for (const auto& node : nodes_) {
    node->paused_until = std::min(node->paused_until, now_);
    node->slow_disk_until = node->full_disk_until = node->batching_stalled_until = 0;
    node->fail_next_sync = false;
    if (core.contains(node->id) && !node->up) RestartNow(*node);
  }
  Converge(core);
  CheckWritesSettle(core);
  if (damages_) CheckUnnoticedLoss(core);
}

void Simulation::Converge(const std::set<NodeId>& core) {
  const Time begin = now_;
  LogIndex proposed = 0;
  Term proposed_term = 0;
  if (!RunHealed(core, [&] { return Converged(core, &proposed, &proposed_term); })) {
    throw Violation(proposed == 0 ? "liveness: the healed core does not commit"
                                  : "liveness: the healed core does not converge");
  }
  report_.liveness_ticks_max = (now_ - begin) / SlowestTick();
}

Time Simulation::SlowestTick() const {
  Time slowest = 0;
  for (const auto& node : nodes_) slowest = std::max(slowest, node->tick_us);
  return slowest;
}

// Runs the cluster until `done` returns true, checking once per tick. Returns false if that takes
// too long.
bool Simulation::RunHealed(const std::set<NodeId>& core, FunctionRef<bool()> done) {
  Time election_us = 0;
  for (const auto& node : nodes_) election_us = std::max(election_us, node->election_us);
  const Time end = now_ + kElectionsMax * election_us;
  Time next_look = now_;
  while (!events_.empty() && events_.top().at <= end) {
    const Event event = events_.top();
    events_.pop();
    now_ = event.at;
    Dispatch(event);
    if (now_ < next_look) continue;
    next_look = now_ + profile_.tick_us;
    for (NodeId id : core) {
      if (Find(id)->up) TakeCheckpoint(*Find(id));
    }
    if (done()) return true;
  }
  return false;
}

// No deadline passes in a healed cluster, so the protocol itself must settle the open writes. Each
// member gets one more write, and may lose its connection right after sending it.
void Simulation::CheckWritesSettle(const std::set<NodeId>& core) {
  std::vector<Node*> members;
  for (const NodeId id : core) {
    if (raft::IsVoter(LatestConf(), id) || raft::Contains(LatestConf().learners, id))
      members.push_back(Find(id));
  }
  for (Node* const node : members) {
    Write(*node, /*client=*/0, /*sequence=*/0);
    for (const auto& [peer, slot] : node->dialed) {
      if (random_.OneIn(2)) BreakForwarding(slot);
    }
  }
  const auto settled = [&members] {
    return std::ranges::none_of(members,
                                [](const Node* node) { return node->proposer->AwaitsOutcome(); });
  };
  if (!RunHealed(core, settled)) throw Violation("liveness: a write stays open in the healed core");
  for (Node* const node : members) {
    node->proposer->ExpireDoubts(static_cast<int64_t>(now_) + 1);
    if (!node->proposer->idle()) throw Violation("liveness: no deadline ends an open write");
  }
}

bool Simulation::Converged(const std::set<NodeId>& core, LogIndex* proposed, Term* proposed_term) {
  Node* leader = nullptr;
  for (NodeId id : core) {
    Node* node = Find(id);
    if (node->up && node->raw->role() == Role::kLeader &&
        (leader == nullptr || node->raw->term() > leader->raw->term())) {
      leader = node;
    }
  }
  if (leader == nullptr) return false;
  if (*proposed == 0 || *proposed_term != leader->raw->term()) {
    auto at = leader->raw->Propose(std::make_shared<const std::string>());
    if (at.ok()) {
      *proposed = at->index;
      *proposed_term = at->term;
    }
    AfterStep(*leader);
    return false;
  }
  const raft::Membership& conf = leader->raw->membership();
  if (conf.auto_leave) return false;
  for (NodeId id : core) {
    if (!raft::IsVoter(conf, id) && !raft::Contains(conf.learners, id)) continue;
    const Node* node = Find(id);
    if (!node->up || node->log_maybe_truncated || node->machine.applied < *proposed ||
        node->machine.applied != leader->machine.applied ||
        node->machine.digest != leader->machine.digest) {
      return false;
    }
  }
  return true;
}

}  // namespace kiwi::sim
