// A cluster of real cores over a simulated network, simulated disks and simulated time, all derived
// from one seed. Run() throws Violation as soon as an invariant is violated.
//
//   simulation.cc  the event loop, the network        host.cc        one node's host: Readys, disk
//   nemesis.cc     faults, membership, checkpoints    clients.cc     the workload
//   liveness.cc    the healed phase at the end        forwarding.cc  forwarded writes
//   damage.cc      disks that lose synced data        emptied.cc     members with a new log
//   leases.cc      followers' read leases
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <queue>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/random.h"
#include "raft/core/core.h"
#include "raft/core/invariants.h"
#include "raft/node/read_lease.h"
#include "sim/raft/history.h"
#include "sim/raft/machine.h"
#include "sim/raft/report.h"
#include "sim/raft/sim_disk.h"
#include "sim/raft/sim_proposer.h"
#include "sim/raft/violation.h"
#include "sim/raft/write_ledger.h"
#include "testing/cluster_invariants.h"

namespace kiwi::sim {

using raft::Entry;
using raft::LogIndex;
using raft::Message;
using raft::NodeId;
using raft::Term;
using Time = uint64_t;  // simulated, microseconds

// The faults and node options of one run, drawn from its seed. Each run injects some faults often
// and others never (swarm testing).
struct Profile {
  raft::CoreOptions core;
  size_t first_voters = 3;
  Time tick_us = 10000;      // tick length of a typical node
  bool mixed_timing = true;  // Each start of a node draws its tick and timeouts anew.
  int drift_percent_max = 0;
  Time delay_us_max = 3000;
  Time fsync_us_max = 4000;
  uint32_t loss_percent = 0;
  uint32_t duplicate_percent = 0;
  Time nemesis_us = 100000;
  Time checkpoint_us = 100000;
  size_t clients = 4;
  size_t padding_max = 16;
  bool crashes = true;
  bool crash_points = true;
  bool partitions = true;
  bool pauses = true;
  bool membership = true;
  bool transfers = true;
  bool disk_faults = true;
  bool bit_flips = false;
  bool persist_conf = true;  // the host stores each new membership with the next batch
  bool lazy_apply = true;
  bool lazy_pump = true;
  Time leader_wait_us = 100000;      // An attempt may be in doubt for twice this time.
  bool fragile_connections = false;  // Connections that forward writes break often.
  bool read_leases = false;
};

Profile DrawProfile(Random* random);

class Simulation {
 public:
  Simulation(uint64_t seed, uint64_t max_events, bool trace);
  void Run();
  const Report& report() const { return report_; }
  Time now() const { return now_; }
  // Returns a line for each node, for the report of a violation.
  std::string Describe() const;

 private:
  struct Batch {
    uint64_t number = 0;
    size_t end_offset = 0;
    DiskBatch content;
    std::vector<Message> messages;
    std::vector<MachinePtr> states;
  };
  struct WaitingRead {
    size_t op = 0;
    LogIndex index = 0;  // served once applied
    size_t client = 0;
    uint64_t sequence = 0;
  };
  struct WaitingWrite {
    size_t op = 0;
    size_t client = 0;
    uint64_t sequence = 0;  // 0 for a write without a client
  };
  // Carries a follower's writes to a leader, and the leader's refusals back.
  struct Connection {
    NodeId from = 0;
    NodeId to = 0;
    bool broken = false;
    std::deque<ForwardMessage> forwards;
    std::deque<Refusal> refusals;
  };
  struct Node {
    NodeId id = 0;
    bool up = false;
    bool corrupt = false;  // its disk has decayed; it never comes back
    bool removed = false;
    bool log_maybe_truncated = false;  // its disk has lost entries that it had acknowledged
    bool vote_maybe_lost = false;
    uint32_t run_id = 0;
    uint64_t log_id = 1;  // disk id; changes when the disk is emptied
    Time tick_us = 0;
    int64_t tick_ns = 0;  // a tick on its own clock
    uint32_t hold_ticks_max = 0;
    Time election_us = 0;  // its shortest election timeout
    Time paused_until = 0;
    uint32_t missed_ticks = 0;
    Time slow_disk_until = 0;
    Time full_disk_until = 0;
    bool fail_next_sync = false;
    SimDisk disk;
    std::optional<SimDisk> old_disk;  // Damage rolls the disk back to this copy.
    bool old_disk_damaged = false;
    std::unique_ptr<SimLog> log;  // the durable part of the disk
    std::unique_ptr<raft::Core> raw;
    Machine machine;
    std::deque<Entry> to_apply;
    bool apply_scheduled = false;
    bool pump_scheduled = false;
    bool fetch_scheduled = false;
    std::deque<Batch> batches;
    bool sync_scheduled = false;
    uint64_t last_persisted = 0;
    LogIndex last_written = 0;
    std::optional<raft::Membership> conf_to_store;
    std::map<std::pair<LogIndex, Term>, MachinePtr> staged;  // snapshots received
    std::optional<raft::SnapshotMeta> checkpoint_meta;       // being written
    MachinePtr checkpoint;
    std::unordered_map<uint64_t, WaitingRead> reads_by_token;
    std::vector<WaitingRead> reads;
    std::unique_ptr<raft::ReadLease> lease;
    std::set<uint64_t> lease_tokens;
    LogIndex quorum_watched = 0;  // as leader: an uncommitted index that a quorum has
    uint32_t quorum_waits = 0;    // and the ticks since
    raft::MessageType lost_type = raft::MessageType::kAppend;  // Only these do not reach the node.
    Time lost_until = 0;
    std::unique_ptr<SimProposer> proposer;
    std::map<uint32_t, WaitingWrite> writes;  // by written value
    std::map<NodeId, uint32_t> dialed;        // the current connection to each peer
    Time batching_stalled_until = 0;
    Time forwards_held_until = 0;
    Term led_term = 0;
    raft::Role role = raft::Role::kFollower;
  };
  struct Client {
    bool busy = false;
    uint64_t sequence = 0;  // identifies the current operation; other answers are ignored
  };
  enum class EventKind : uint8_t {
    kTick,
    kDeliver,
    kSynced,
    kApply,
    kPump,
    kRestart,
    kResume,
    kCheckpointed,
    kFetched,
    kSnapshotReport,
    kLinkDown,
    kUnreachable,
    kClient,
    kClientTimeout,
    kNemesis,
    kHeal,
    kCampaign,
    kIsolate,
    kMachineCrash,
    kDamage,
    kFlap,
    kForwarded,
    kRefused,
    kTransfer,
    kCheckpointAll,
  };
  struct Event {
    Time at = 0;
    uint64_t sequence = 0;
    EventKind kind = EventKind::kTick;
    uint32_t slot = 0;    // node, message, connection or client
    uint32_t run_id = 0;  // the node's run; events of an earlier run are ignored
    uint64_t arg = 0;
    bool operator<(const Event& other) const {
      return at != other.at ? at > other.at : sequence > other.sequence;
    }
  };
  struct InFlight {
    Message message;
    MachinePtr state;  // with a snapshot
    uint32_t from_run_id = 0;
    // The receiver's disk id when the connection began, and whether each end accepted the other's.
    uint64_t to_log = 0;
    bool accepted = true;
  };

  // simulation.cc
  void Schedule(Time delay, EventKind kind, uint32_t slot = 0, uint64_t arg = 0);
  void Dispatch(const Event& event);
  void DispatchToNode(const Event& event);
  Time DrawDelay();
  void SendFrom(Node& node, Message message);
  void Launch(const Message& message, const MachinePtr& state, Node& from);
  void Deliver(uint32_t slot);
  Node* Find(NodeId id);
  Node& SlotOf(uint32_t slot) { return *nodes_[slot]; }
  bool Chance(uint32_t percent) { return random_.Below(100) < percent; }
  bool Rare(uint32_t one_in) { return !healing_ && random_.OneIn(one_in); }
  void Require(const std::string& violated);
  void Trace(const std::string& line);

  // host.cc
  Node& AddNode();
  void StartNode(Node& node);
  void DrawTiming(Node& node, raft::CoreOptions* options);
  bool IsPromised(const raft::Membership& conf, NodeId leader) const;
  void CheckLeaseIsPromised(const Node& leader) const;
  void CheckLeasesEnded(const Node& leader) const;
  void RestartNow(Node& node);
  void CrashNode(Node& node, bool restart, bool loses_end = false);
  void Halt(Node& node);
  void TickNode(Node& node, uint32_t count = 1);
  void CatchUp(Node& node);
  void AfterStep(Node& node);
  void Pump(Node& node);
  void CheckHandedOut(Node& node, const raft::Ready& ready);
  void CheckPromise(Node& node, const Message& message);
  void CheckAppended(const Node& node, const raft::Ready& ready);
  void Queue(Node& node, raft::Ready& ready);
  void ScheduleSync(Node& node);
  void OnSynced(Node& node);
  void ApplySome(Node& node);
  void ApplyOne(Node& node, const Entry& entry);
  void CheckDigest(const Node& node);
  void OnCheckpointed(Node& node);
  void ScheduleFetch(Node& node);
  void OnFetched(Node& node);
  bool CrashPoint(Node& node, uint64_t* counter);

  // clients.cc
  void ClientStep(uint32_t client);
  void ClientTimeout(uint32_t client, uint64_t sequence);
  void ClientDone(size_t client, uint64_t sequence);
  void Write(Node& node, uint32_t client, uint64_t sequence);
  void FinishWrite(Node& node, uint32_t value, WriteResult result);
  void Read(uint32_t client, Node& node);
  void ProbeLease(Node& node);
  void TraceOp(const char* what, const Node& node, size_t op);
  void OnReadStates(Node& node, const raft::Ready& ready);
  void ServeReads(Node& node);
  void ForgetClients(Node& node);
  Node* PickUp();
  Node* PickLeader();

  // leases.cc
  int64_t OwnClockNs(const Node& node) const;
  bool HoldsLease(const Node& node) const;
  void TickLeases(Node& node);
  void CheckHoldsEnd(Node& leader);
  void MarkEntries(Node& node, const raft::Ready& ready);
  void LoseReceived(Node& holder);
  bool ReadsLocally(const Node& node, size_t key);
  void CheckHolders();
  void CheckGrantor(const Node& holder) const;

  // forwarding.cc
  void StartProposer(Node& node);
  void StopProposer(Node& node);
  void BatchProposals(Node& node);
  bool Forward(Node& node, NodeId leader, ForwardMessage message);
  void Refuse(const Node& node, const Refusal& refusal);
  bool Arrives(const Event& event, NodeId from, Node& to);
  void OnForwarded(const Event& event);
  void OnRefused(const Event& event);
  void BreakForwarding(uint32_t slot);
  void OnLinkDown(Node& node, NodeId peer);
  void Reelect(Node& leader, NodeId interim);
  void TransferTo(NodeId target);

  // nemesis.cc
  void Nemesis();
  void Partition();
  void Isolate(NodeId id);
  void Usurp(NodeId id);
  void BreakConnections(NodeId id);
  void BreakConnection(NodeId a, NodeId b);
  void Flap(NodeId a, NodeId b);
  void CampaignAt(Node& node);
  void Heal();
  void ChangeMembership();
  std::optional<raft::ConfChange> DrawChange(const raft::Membership& conf);
  bool Affordable(const raft::Membership& conf, NodeId extra_loss) const;
  void TakeCheckpoint(Node& node);
  void CheckpointAll();
  void FlipBit();
  void CrashMachine(Node& node);
  void LoseWithLeader(Node& node);
  void OnMachineCrash(Node& node, NodeId leader);
  bool CompleteLogQuorum(NodeId extra_loss = raft::kNoNode) const;
  const raft::Membership& LatestConf() const;

  // emptied.cc
  static bool Accepts(const Node& node, const Node& peer);
  void EmptyDisk(Node& node);
  void LetBackIn();
  void LeaveOutEmptied();

  // damage.cc
  void DrawDamage(Node& node);
  void OnDamage(Node& node, NodeId old_leader);
  void DamageDisk(Node& node);
  void RollBack(Node& node);
  void DamageAtEnd();
  void CheckUnnoticedLoss(const std::set<NodeId>& core);

  // liveness.cc
  void CheckLiveness();
  void Converge(const std::set<NodeId>& core);
  bool RunHealed(const std::set<NodeId>& core, FunctionRef<bool()> done);
  void CheckWritesSettle(const std::set<NodeId>& core);
  Time SlowestTick() const;
  bool MembershipMayChange() const;
  std::set<NodeId> DrawCore();
  bool Disturbs(const Node& suspect) const;
  bool Converged(const std::set<NodeId>& core, LogIndex* proposed, Term* proposed_term);

  const uint64_t max_events_;
  const bool trace_;
  Random random_;
  Profile profile_;
  const bool lax_;         // nodes sync votes and terms only; machines crash
  const bool slow_reads_;  // Log reads return kBusy first.
  const bool empties_;     // Disks are emptied, one at a time; no other membership changes.
  const bool damages_;     // Disks lose what was synced.
  const bool donated_;     // node 1 brings committed entries, and the others begin without roles
  NodeId emptied_ = raft::kNoNode;  // the emptied node, until it is a voter again
  Report report_;
  Time now_ = 0;
  uint64_t sequence_ = 0;
  std::priority_queue<Event> events_;
  raft::Membership first_conf_;  // initial membership, also of nodes that join
  std::vector<std::unique_ptr<Node>> nodes_;
  std::vector<InFlight> in_flight_;
  std::vector<uint32_t> free_in_flight_;
  std::set<std::pair<NodeId, NodeId>> blocked_;        // from, to
  std::map<std::pair<NodeId, NodeId>, Time> clogged_;  // from, to: until when
  std::vector<Client> clients_;
  std::deque<Connection> connections_;
  WriteLedger ledger_;
  History history_;
  raft::ClusterInvariants invariants_;
  std::vector<uint64_t> digests_;  // after each index, from 1
  Machine newest_;                 // the most advanced state that any node has had
  LogIndex newest_commit_ = 0;
  NodeId transfer_target_ = raft::kNoNode;
  Time transfer_deadline_ = 0;
  // Whether a cut link drops the messages in flight.
  bool cuts_in_flight_ = true;
  bool healing_ = false;
};

}  // namespace kiwi::sim
