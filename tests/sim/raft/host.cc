// The host of one simulated node. It performs the steps of core.h in any order that the contract
// allows, and may crash at any point.
#include <algorithm>
#include <cmath>

#include "raft/core/core.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {

using raft::MessageType;
using raft::Ready;
using raft::Role;

Simulation::Node& Simulation::AddNode() {
  auto owned = std::make_unique<Node>();
  Node& node = *owned;
  nodes_.push_back(std::move(owned));
  node.id = nodes_.size();
  DiskBatch first;
  if (!donated_ || node.id == 1) first.membership = first_conf_;
  if (donated_ && node.id == 1) {
    for (LogIndex i = 1; i <= first_conf_.index; ++i)
      first.entries.push_back({.term = 1, .index = i});
    first.hard_state = {.term = 1, .commit = first_conf_.index};
  }
  node.disk.SyncTo(node.disk.Write(first));
  StartNode(node);
  return node;
}

// The clock is exact, or as fast or as slow as the node's own options allow. Simulated time is
// compressed: a tick of the default length takes Profile::tick_us.
void Simulation::DrawTiming(Node& node, raft::CoreOptions* options) {
  if (profile_.mixed_timing) {
    options->tick_ms = 25 + static_cast<int64_t>(random_.Below(50));
    options->election_ticks = 4 + static_cast<int>(random_.Below(13));
    options->heartbeat_ticks = 1 + static_cast<int>(random_.Below(2));
  }
  options->clock_drift_percent = profile_.drift_percent_max;
  if (random_.OneIn(2))
    options->clock_drift_percent = static_cast<int>(random_.Below(profile_.drift_percent_max + 1));
  const int drift = options->clock_drift_percent * (static_cast<int>(random_.Below(3)) - 1);
  report_.skewed_clocks += drift != 0;
  const auto exact_us = static_cast<double>(profile_.tick_us * options->tick_ms) /
                        static_cast<double>(profile_.core.tick_ms);
  // Rounding must not take the clock beyond its limit.
  const double tick_us = exact_us * 100 / (100 + drift);
  node.tick_us = static_cast<Time>(drift > 0 ? std::ceil(tick_us) : tick_us);
  node.tick_ns = options->tick_ms * 1'000'000;
  node.hold_ticks_max = 2 + raft::kReadLeaseMsMax * 1000 / options->shortest_tick_us();
  node.election_us = node.tick_us * options->election_ticks;
}

// Returns true if a quorum would vote for nobody now. `leader` is taken not to. A node that is down
// cannot vote, and neither can the new log of an emptied one.
bool Simulation::IsPromised(const raft::Membership& conf, NodeId leader) const {
  const auto promised = [&](NodeId id) {
    if (id == leader || id > nodes_.size()) return raft::Vote::kGranted;
    const Node& node = *nodes_[id - 1];
    const bool silent =
        !node.up || node.log_id > 1 || raft::NodeInvariants::KeepsPromise(*node.raw);
    return silent ? raft::Vote::kGranted : raft::Vote::kRejected;
  };
  return raft::QuorumVote(conf, promised) == raft::VoteResult::kWon;
}

// A lease is wrong as soon as the others could elect a leader, even if they do not try.
void Simulation::CheckLeaseIsPromised(const Node& leader) const {
  if (leader.raw->LeaseReadAllowed() && !IsPromised(leader.raw->membership(), leader.id))
    throw Violation("lease: that of node " + std::to_string(leader.id) + " outlasts the promises");
}

// Checks that no lease extends into the term of another leader, whether or not a client happens to
// read at that moment.
void Simulation::CheckLeasesEnded(const Node& leader) const {
  for (const auto& node : nodes_) {
    if (node->up && node->missed_ticks == 0 && node->raw->term() < leader.raw->term() &&
        node->raw->LeaseReadAllowed()) {
      throw Violation("lease: node " + std::to_string(node->id) + " still has one when node " +
                      std::to_string(leader.id) + " is elected");
    }
  }
}

void Simulation::StartNode(Node& node) {
  const auto slot = static_cast<uint32_t>(node.id - 1);
  node.log = std::make_unique<SimLog>();
  MachinePtr state;
  if (const Status status = node.disk.Recover(node.log.get(), &state); !status.ok()) {
    if (!node.corrupt) throw Violation("recovery: " + status.ToString());
    ++report_.bit_flips_found;
    return;
  }
  if (node.corrupt) throw Violation("a flipped bit in a durable record was not noticed");
  node.machine = *state;
  node.last_written = node.log->LastIndex();
  node.checkpoint = nullptr;
  if (node.log->snapshot().index == state->applied) node.checkpoint = state;
  raft::CoreOptions options = profile_.core;
  DrawTiming(node, &options);
  options.id = node.id;
  options.applied = node.machine.applied;
  options.log_maybe_truncated = node.log_maybe_truncated;
  options.random_seed = random_.Next();
  options.vote_maybe_lost = node.vote_maybe_lost;
  auto raw = raft::Core::Create(options, node.log.get());
  if (damages_ && node.log_maybe_truncated && raw.ok() && (*raw)->votes_alone()) {
    options.vote_maybe_lost = node.vote_maybe_lost = true;  // The membership may be outdated.
    raw = raft::Core::Create(options, node.log.get());
  }
  if (!raw.ok()) throw Violation("restart: " + raw.status().ToString());
  node.raw = std::move(*raw);
  node.raw->SetLeaseReads(profile_.read_leases || options.random_seed % 2 == 0);
  node.raw->SetReceipts(options.random_seed % 4 != 0);
  node.lease = std::make_unique<raft::ReadLease>();
  node.lease->MarkAll(node.raw->last_index());
  node.lease_tokens.clear();
  StartProposer(node);
  node.log->SetSlow(slow_reads_);
  node.fetch_scheduled = false;
  node.up = true;
  node.role = Role::kFollower;
  node.led_term = 0;
  Schedule(random_.Below(node.tick_us), EventKind::kTick, slot);
  Trace("start " + std::to_string(node.id) + " applied " + std::to_string(node.machine.applied) +
        " last " + std::to_string(node.log->LastIndex()));
}

void Simulation::RestartNow(Node& node) {
  ++node.run_id;  // This cancels the scheduled restart.
  StartNode(node);
}

// Power fails, or the process is killed.
void Simulation::CrashNode(Node& node, bool restart, bool loses_end) {
  if (!node.up) return;
  Trace("crash " + std::to_string(node.id));
  ++report_.crashes;
  StopProposer(node);
  ForgetClients(node);
  // The kernel closes the connections of a killed process, but a crashed machine just falls silent.
  if (random_.OneIn(2)) BreakConnections(node.id);
  switch (node.disk.Crash(&random_)) {
    case SimDisk::Loss::kNone:
      break;
    case SimDisk::Loss::kTail:
      ++report_.unsynced_lost;
      break;
    case SimDisk::Loss::kTorn:
      ++report_.torn_writes;
      break;
  }
  if (loses_end && node.disk.LoseEnd(&random_)) ++report_.acknowledged_lost;
  node.log_maybe_truncated |= loses_end;
  node.up = false;
  ++node.run_id;
  node.raw.reset();
  node.to_apply.clear();
  node.batches.clear();
  node.staged.clear();
  node.checkpoint_meta.reset();
  node.checkpoint.reset();
  node.conf_to_store.reset();
  node.apply_scheduled = node.pump_scheduled = node.sync_scheduled = node.fail_next_sync = false;
  node.missed_ticks = 0;
  node.paused_until = 0;
  node.last_persisted = 0;
  if (restart) {
    const Time down = random_.OneIn(2) ? 5000 : random_.OneIn(3) ? 2000000 : 200000;
    Schedule(200 + random_.Below(down), EventKind::kRestart, static_cast<uint32_t>(node.id - 1));
  }
}

// Stops the node at once after a disk error.
void Simulation::Halt(Node& node) { CrashNode(node, true); }

bool Simulation::CrashPoint(Node& node, uint64_t* counter) {
  if (healing_ || !profile_.crash_points || !random_.OneIn(400)) return false;
  ++*counter;
  CrashNode(node, true);
  return true;
}

void Simulation::TickNode(Node& node, uint32_t count) {
  const bool led = node.raw->role() == Role::kLeader;
  node.raw->Tick(count);
  if (now_ > transfer_deadline_) transfer_target_ = raft::kNoNode;
  if (led && node.raw->role() != Role::kLeader) ++report_.stepped_down_without_quorum;
  if (!healing_) {
    const auto wait_us = static_cast<int64_t>(profile_.leader_wait_us);
    node.proposer->ExpireDoubts(static_cast<int64_t>(now_) - 2 * wait_us);
    node.proposer->ExpireQueue(static_cast<int64_t>(now_) - wait_us);
  }
  AfterStep(node);
  if (node.up) BatchProposals(node);
  if (!node.up || node.missed_ticks > 0 || healing_) return;
  CheckLeaseIsPromised(node);
  if (random_.OneIn(2)) ProbeLease(node);
  TickLeases(node);
}

void Simulation::CatchUp(Node& node) {
  const bool at_once = random_.OneIn(2);
  while (node.up && node.missed_ticks > 0) {
    const uint32_t count = at_once ? node.missed_ticks : 1;
    node.missed_ticks -= count;
    TickNode(node, count);
  }
}

void Simulation::AfterStep(Node& node) {
  raft::NodeInvariants::Check(*node.raw);
  if (!node.raw->error().ok()) throw Violation("log: " + node.raw->error().ToString());
  if (node.raw->diverged()) throw Violation("a leader lacks a committed entry");
  if (node.log_maybe_truncated && !node.raw->log_maybe_truncated()) ++report_.log_became_complete;
  if (node.vote_maybe_lost && !node.raw->vote_maybe_lost()) ++report_.votes_recovered;
  node.log_maybe_truncated = node.raw->log_maybe_truncated();
  node.vote_maybe_lost = node.raw->vote_maybe_lost();
  const Role role = node.raw->role();
  if (role == Role::kLeader) {
    if (node.led_term != node.raw->term()) {
      node.led_term = node.raw->term();
      ++report_.elections_won;
      Trace("leader " + std::to_string(node.id) + " term " + std::to_string(node.led_term));
      Require(invariants_.OnLeader(*node.raw));
      CheckLeasesEnded(node);
      if (transfer_target_ == node.id) ++report_.transfers_done;
      transfer_target_ = raft::kNoNode;
    }
    for (const auto& pr : node.raw->progress()) {
      if (pr.id != node.id || pr.match == 0 || pr.match < node.log->FirstIndex()) continue;
      const auto durable = node.log->TermAt(pr.match);
      if (!durable.ok() || node.raw->log().TermAt(pr.match) != *durable) {
        throw Violation("durability: a leader acknowledges to itself what is not durable");
      }
    }
  }
  node.role = role;
  newest_commit_ = std::max(newest_commit_, node.raw->commit_index());
  node.lease->Update(*node.raw, node.machine.applied);
  CheckHolders();
  if (profile_.lazy_pump && Rare(3)) {
    if (!node.pump_scheduled) {
      node.pump_scheduled = true;
      Schedule(random_.Below(3000), EventKind::kPump, static_cast<uint32_t>(node.id - 1));
    }
    return;
  }
  Pump(node);
}

void Simulation::ScheduleFetch(Node& node) {
  if (!node.up || node.fetch_scheduled || node.log->wanted() == 0) return;
  node.fetch_scheduled = true;
  Schedule(random_.Below(Rare(10) ? 50000 : 3000), EventKind::kFetched,
           static_cast<uint32_t>(node.id - 1));
}

void Simulation::OnFetched(Node& node) {
  node.fetch_scheduled = false;
  ++report_.log_fetches;
  node.log->Fetch();
  node.raw->OnEntriesFetched();
  AfterStep(node);
  ScheduleFetch(node);
}

void Simulation::Pump(Node& node) {
  while (node.up && node.raw->HasReady()) {
    Ready ready = node.raw->TakeReady();
    MarkEntries(node, ready);
    OnReadStates(node, ready);
    CheckHandedOut(node, ready);
    node.proposer->OnReady(ready);
    const bool receipt =
        std::ranges::count(ready.messages, MessageType::kReceipt, &Message::type) != 0;
    for (Message& m : ready.messages) SendFrom(node, std::move(m));
    if (receipt && profile_.crash_points && Rare(30)) return LoseReceived(node);
    if (CrashPoint(node, &report_.crash_before_write)) return;
    for (Entry& e : ready.committed_entries) node.to_apply.push_back(std::move(e));
    const uint64_t number = ready.number;
    Queue(node, ready);
    if (!node.up) return;
    node.raw->Advance(number);
    if (!node.to_apply.empty() && !node.apply_scheduled) {
      if (profile_.lazy_apply && Rare(3)) {
        node.apply_scheduled = true;
        Schedule(random_.Below(Rare(10) ? 100000 : 5000), EventKind::kApply,
                 static_cast<uint32_t>(node.id - 1));
      } else {
        ApplySome(node);
      }
    }
  }
  ScheduleFetch(node);
}

// Checks that a membership change is durable on this node before it is applied.
void Simulation::CheckHandedOut(Node& node, const Ready& ready) {
  for (const Entry& e : ready.committed_entries) {
    if (node.log->Has(e.index, e.term)) continue;
    ++report_.applied_before_durable;
    if (e.type == raft::EntryType::kConfChange) {
      throw Violation("durability: node " + std::to_string(node.id) + " applies the change " +
                      std::to_string(e.index) + " before it is durable");
    }
  }
}

// Checks that an outgoing message stays true after a crash.
void Simulation::CheckPromise(Node& node, const Message& m) {
  const raft::HardState& hard = node.log->hard_state();
  bool kept = true;
  if (m.type == MessageType::kAppendResponse) {
    kept = m.term < hard.term ||
           (m.term == hard.term && (m.reject || m.index <= node.log->LastIndex()));
  } else if (m.type == MessageType::kVoteResponse && !m.reject) {
    kept = hard.term > m.term || (hard.term == m.term && hard.vote == m.to);
  } else if (m.type == MessageType::kHeartbeatResponse) {
    kept = hard.term >= m.term;
  } else if (m.type == MessageType::kVote) {
    kept = hard.term > m.term || (hard.term == m.term && hard.vote == node.id);
  }
  if (!kept) {
    throw Violation("durability: node " + std::to_string(node.id) +
                    " answers with what is not durable, message type " +
                    std::to_string(static_cast<int>(m.type)));
  }
}

// Checks log matching: each entry is created once, after one predecessor.
void Simulation::CheckAppended(const Node& node, const Ready& ready) {
  if (ready.entries.empty()) return;
  auto previous = node.raw->log().TermAt(ready.entries.front().index - 1);
  if (!previous) throw Violation("log: nothing is known of what entries follow");
  for (const Entry& e : ready.entries) {
    Require(invariants_.OnAppended(e, *previous));
    previous = e.term;
  }
}

void Simulation::Queue(Node& node, Ready& ready) {
  Batch batch;
  batch.number = ready.number;
  batch.messages = std::move(ready.messages_after_persist);
  DiskBatch& content = batch.content;
  CheckAppended(node, ready);
  content.hard_state = ready.hard_state;
  content.entries = std::move(ready.entries);
  if (ready.snapshot) {
    content.snapshot = std::move(ready.snapshot);
    const auto it = node.staged.find({content.snapshot->index, content.snapshot->term});
    if (it == node.staged.end()) throw Violation("a snapshot is installed that never arrived");
    content.snapshot_state = it->second;
    node.conf_to_store.reset();
  }
  if (!content.entries.empty()) {
    if (content.entries.front().index <= node.last_written && !content.snapshot) {
      ++report_.truncations;
    }
    node.last_written = content.entries.back().index;
  }
  const bool writes = content.hard_state || content.snapshot || !content.entries.empty();
  if (!writes && batch.messages.empty()) return;
  if (writes && node.conf_to_store && profile_.persist_conf && !content.snapshot) {
    content.membership = std::move(node.conf_to_store);
    node.conf_to_store.reset();
  }
  if (writes) {
    if (node.full_disk_until > now_) {
      ++report_.full_disks;
      return Halt(node);
    }
    batch.end_offset = node.disk.Write(content);
    if (CrashPoint(node, &report_.crash_before_sync)) return;
  } else {
    batch.end_offset = node.disk.size();
  }
  node.batches.push_back(std::move(batch));
  ScheduleSync(node);
}

void Simulation::ScheduleSync(Node& node) {
  if (node.sync_scheduled || node.batches.empty()) return;
  node.sync_scheduled = true;
  Time delay = 20 + random_.Below(profile_.fsync_us_max);
  if (node.slow_disk_until > now_) delay = delay * 20 + 20000;
  if (healing_) delay = 20 + random_.Below(1000);
  Schedule(delay, EventKind::kSynced, static_cast<uint32_t>(node.id - 1));
}

void Simulation::OnSynced(Node& node) {
  node.sync_scheduled = false;
  if (node.fail_next_sync) {
    ++report_.fsync_failures;
    return Halt(node);
  }
  // One sync covers all pending batches, or some of them.
  size_t count = Rare(3) ? 1 + random_.Below(node.batches.size()) : node.batches.size();
  std::vector<Message> messages;
  uint64_t number = 0;
  for (; count > 0; --count) {
    Batch batch = std::move(node.batches.front());
    node.batches.pop_front();
    node.disk.SyncTo(batch.end_offset);
    node.log->Apply(batch.content);
    number = batch.number;
    for (Message& m : batch.messages) messages.push_back(std::move(m));
    if (batch.content.snapshot && batch.content.snapshot_state->applied > node.machine.applied) {
      ++report_.snapshots_installed;
      node.machine = *batch.content.snapshot_state;
      node.checkpoint = batch.content.snapshot_state;
      node.checkpoint_meta.reset();
      std::erase_if(node.to_apply, [&](const Entry& e) { return e.index <= node.machine.applied; });
      node.proposer->OnSnapshotInstalled(*batch.content.snapshot);
      CheckDigest(node);
      Trace("installed " + std::to_string(node.id) + " " + std::to_string(node.machine.applied));
    }
  }
  ScheduleSync(node);
  if (CrashPoint(node, &report_.crash_after_sync)) return;
  node.raw->OnPersisted(number);
  if (Rare(5) && node.last_persisted > 0) {
    ++report_.late_persist_answers;
    node.raw->OnPersisted(node.last_persisted);
  }
  node.last_persisted = number;
  for (Message& m : messages) SendFrom(node, std::move(m));
  AfterStep(node);
}

void Simulation::ApplySome(Node& node) {
  size_t count = node.to_apply.size();
  if (profile_.lazy_apply && Rare(3)) count = random_.Below(count + 1);
  for (; count > 0 && !node.to_apply.empty(); --count) {
    const Entry entry = std::move(node.to_apply.front());
    node.to_apply.pop_front();
    ApplyOne(node, entry);
    if (CrashPoint(node, &report_.crash_in_apply)) return;
  }
  node.lease->Update(*node.raw, node.machine.applied);
  CheckHolders();
  ServeReads(node);
  if (!node.to_apply.empty() && !node.apply_scheduled) {
    node.apply_scheduled = true;
    Schedule(random_.Below(5000), EventKind::kApply, static_cast<uint32_t>(node.id - 1));
  }
  if (node.raw->HasReady() && !node.pump_scheduled) {
    node.pump_scheduled = true;
    Schedule(0, EventKind::kPump, static_cast<uint32_t>(node.id - 1));
  }
}

void Simulation::ApplyOne(Node& node, const Entry& entry) {
  ++report_.entries_applied;
  Require(invariants_.OnApplied(node.id, node.raw->term(), entry, node.machine.applied));
  node.machine.Apply(entry, node.proposer->Apply(entry));
  CheckDigest(node);
  if (node.machine.applied > newest_.applied) newest_ = node.machine;
  if (entry.type == raft::EntryType::kConfChange) {
    auto change = raft::DecodeConfChange(entry.bytes());
    if (!change.ok()) throw Violation("a membership change does not decode");
    const bool led = node.raw->role() == Role::kLeader;
    auto conf = node.raw->ApplyConfChange(*change);
    if (!conf.ok()) throw Violation("membership: " + conf.status().ToString());
    ++report_.conf_changes_applied;
    if (!conf->voters_outgoing.empty()) ++report_.joint_configurations;
    if (led && node.raw->role() != Role::kLeader) ++report_.leaders_removed;
    node.conf_to_store = *conf;
    Trace("conf " + std::to_string(node.id) + " at " + std::to_string(entry.index));
  }
  node.raw->OnApplied(entry.index);
}

void Simulation::CheckDigest(const Node& node) {
  const LogIndex at = node.machine.applied;
  if (digests_.size() < at) digests_.resize(at);
  uint64_t& known = digests_[at - 1];
  if (known == 0) known = node.machine.digest;
  if (known != node.machine.digest) {
    throw Violation("digest: node " + std::to_string(node.id) + " differs at index " +
                    std::to_string(at));
  }
}

void Simulation::OnCheckpointed(Node& node) {
  if (!node.checkpoint_meta) return;
  if (node.raw->StoredCommit() < node.checkpoint_meta->index) {
    ++report_.checkpoints_delayed;
    return Schedule(1000, EventKind::kCheckpointed, static_cast<uint32_t>(node.id - 1));
  }
  node.log->SetSnapshotBusy(false);
  const raft::SnapshotMeta meta = *node.checkpoint_meta;
  node.checkpoint_meta.reset();
  if (meta.index <= node.log->snapshot().index) return;
  if (!node.log->Has(meta.index, meta.term)) {
    throw Violation("durability: the checkpoint of node " + std::to_string(node.id) + " at " +
                    std::to_string(meta.index) + " is ahead of its durable log");
  }
  ++report_.checkpoints;
  if (node.full_disk_until > now_) {
    ++report_.full_disks;
    return Halt(node);
  }
  if (CrashPoint(node, &report_.crash_in_checkpoint)) return;
  node.disk.SetCheckpoint(node.checkpoint);
  if (CrashPoint(node, &report_.crash_in_checkpoint)) return;
  DiskBatch batch;
  batch.checkpoint = meta;
  if (!Rare(4)) {
    ++report_.compactions;
    const LogIndex keep = random_.Below(6);
    batch.compact_to = meta.index > keep ? meta.index - keep : 0;
  }
  // The record follows unsynced batches, for which this sync promises nothing.
  node.disk.SyncTo(node.disk.Write(batch));
  node.log->Apply(batch);
}

}  // namespace kiwi::sim
