// Everything that the simulator knows at one moment. It is a value, so a search copies it to
// branch.
#pragma once

#include <array>
#include <bitset>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/random.h"
#include "cluster/shards/core/migration.h"
#include "cluster/shards/core/state.h"
#include "raft/identity/job.h"
#include "raft/identity/protocol.h"
#include "raft/identity/recovery.h"
#include "raft/identity/view.h"

namespace kiwi::identity::sim {

inline constexpr int kNobody = -1;
inline constexpr size_t kWritesMax = 256;

inline constexpr shards::ShardId kShards = 3;
// An interrupted shard add uses up an id, so ids exceed the number of shards.
inline constexpr shards::ShardId kShardIdMax = 5;
inline constexpr int kSlots = 4;

// A failure at one request. Its sender is kiwi-ctl, or a server that works on a recovery.
enum class Slip : uint8_t {
  kNone,
  kStop,  // The sender is killed before it sends the request.
  kLate,  // The sender is killed, and the request arrives with Verb::kArrive.
  kLose,  // The reply is lost.
  kHeal,  // The cut ends, and the servers run, before the request.
};
inline constexpr int kSlips = 5;

// Returns the range of real slots that a simulated slot represents.
shards::SlotSet RangeOf(int slot);

// A set of clients' writes, by their positions in the ledger.
using Writes = std::bitset<kWritesMax>;

// The configuration files of all machines. Machine m has the address m:1, and raft.node-id m + 1.
struct Layout {
  std::string_view name;
  std::vector<Peers> peers;
  std::vector<int> initial_members;  // The machines that create and the job name.
  bool bootstrapped = false;         // The cluster runs before the first action.
  bool hosts_by_pattern = false;
  int shard_size = 0;  // Unless it is 0, the first machines form shards of this size.
  int shards = 0;      // The number of shards before the first action.

  // Returns true if a node loses its disk whenever its process ends.
  bool cache() const { return peers.front().cache; }
};

Address AddressOfMachine(int machine);
// Returns kNobody if no machine could have the address.
int MachineAt(const Address& address);

// A log and the state that results from it. A checkpoint and a backup have the same form.
struct Log {
  std::shared_ptr<const raft::Membership> membership = std::make_shared<raft::Membership>();
  raft::Term term = 0;
  raft::LogIndex index = 0;  // Includes entries that are not committed.
  size_t tip = 0;            // The last committed entry, in State::parents.
  Writes writes;
  std::shared_ptr<const shards::ShardState> shard;  // Null in a cluster without shards.
  uint64_t users = 0;                               // version of the users
};

// Returns the slots whose keys are all in the log.
shards::SlotSet HeldBy(const Log& log);

// The flags of kiwi-ctl recover.
struct Command {
  int machine = 0;
  Source source = Source::kSurvivors;
  raft::NodeId donor = raft::kNoNode;
  bool all_shards = false;     // Otherwise it covers only the shard of `machine`.
  bool may_name_lost = false;  // The operator names other shards as lost if nothing else helps.

  bool plain() const { return source == Source::kSurvivors && donor == raft::kNoNode; }
};

// The facts about a shard's slots on which its staged file, and its losses, depend.
struct SlotFacts {
  shards::SlotSet owned;     // In the new generation.
  shards::SlotSet held;      // By the surviving node with the newest data.
  shards::SlotSet arriving;  // The subset of `held` that is still migrating in.

  bool operator==(const SlotFacts&) const = default;
};

// A recovery job, with all that its planner knew. Job::context is its index in State::jobs.
struct JobContext {
  Job job;
  Command command;
  std::vector<shards::ShardId> lost;       // The shards that need not have a leader.
  std::vector<shards::ShardState> stored;  // From the backups.
  std::vector<RecoveryPlan> plans;         // For each part, like `slots`.
  std::vector<SlotFacts> slots;
  shards::SlotSet planned;  // The slots that the operator has agreed to replace.

  // Only the checks use these.
  std::vector<int> disks;   // Machine::disks at the time of the plan.
  shards::SlotSet saved;    // The planned slots that a backup has.
  shards::SlotSet certain;  // The subset of `saved` that must end up with just `restored`.
  Writes restored;
};

struct StoredJob {
  Job job;
  std::optional<JoinToken> record;  // Only on a runner.
};

// A data directory.
struct Drive {
  uint64_t id = 0;
  raft::NodeId node = raft::kNoNode;
  Disk kind = Disk::kUninitialized;
  Log log;
  Log checkpoint;
  std::optional<Log> synced;  // The synced part of the log, if that is not all of it.
  uint64_t fenced_by = 0;
  bool forked = false;
  bool removed = false;
  bool maybe_short = false;
  bool lost_unsynced = false;  // Only a power cut has made the log `maybe_short`.
  bool diverged = false;
  std::shared_ptr<const JoinToken> record;
  std::optional<Log> staged;
  std::shared_ptr<const StoredJob> job;

  // Only the checks use these.
  Writes stored;  // All writes that it has acknowledged, even if damage has lost them since.
  bool was_fenced = false;
  bool copy = false;  // It was put back or cloned, and no leader has brought it up to date.

  const raft::Membership& group() const { return *log.membership; }
};

struct Exporter {
  uint64_t number = 0;  // Identifies the migration.
  uint64_t chunks = 0;
  shards::ExportDriver driver;
};

struct Machine {
  Drive drive;
  std::optional<Drive> shelved;
  bool up = true;
  bool cut = false;      // The machines that are cut off reach each other, and nobody else.
  bool foreign = false;  // Another owner has configured it, without peers.
  shards::ShardId added_as = shards::kNoShard;  // The shard that shard add has made of it.

  int leader = kNobody;
  Condition checked{identity::State::kWaiting, "", Advice::kRecover};  // The witness's verdict.
  Exporter exporter;
  // The outcome of the last step of its job: kOk, kBusy, kFailedPrecondition if the job needs
  // kiwi-ctl, or kNotFound if the runner no longer has it.
  StatusCode activity = StatusCode::kBusy;
  bool in_step = false;  // True while the node is carrying out such a step.
  int disks = 0;         // Counts how often its disk was exchanged or damaged, or took a token.

  bool names_job() const { return drive.job && activity != StatusCode::kNotFound; }
  bool blocked() const { return drive.job && activity == StatusCode::kFailedPrecondition; }
  void Restart() {
    activity = StatusCode::kBusy;
    if (!drive.job) drive.staged.reset();
    leader = kNobody;
    checked = Machine().checked;
  }
};

struct Write {
  uint64_t cluster_id = 0;
  uint64_t generation = 0;
};

// The highest epoch in which a slot was served.
struct Service {
  uint64_t epoch = 0;
  shards::ShardId shard = shards::kNoShard;
};

// A generation for which somebody has made a bootstrap record.
struct Generation {
  uint64_t cluster_id = 0;
  uint32_t shard = 1;
  uint64_t id = 0;
  bool born = false;    // A disk has accepted the record.
  bool copied = false;  // A copy of a disk has decided something in it.
  // The recovery's plan promises to keep these writes, and all writes of the generations up to
  // `lossless_up_to`.
  Writes promised;
  uint64_t lossless_up_to = 0;
  const JobContext* job = nullptr;  // In State::jobs, once a runner has made the record.
  uint64_t synced_kept_up_to = 0;   // The generation that an automatic recovery ends.
  bool informed = false;            // A node that takes part has the shard's newest entry.
};

struct Request {
  std::string_view method;
  std::string bytes;

  // Returns nullopt if this is a call of another method.
  template <typename Body, typename Reply>
  std::optional<Body> As(const rpc::Method<Body, Reply>& row) const {
    return method == row.name ? std::optional(Decode<Body>(bytes).value()) : std::nullopt;
  }
  static auto Fields(auto& r) { return std::tie(r.method, r.bytes); }
};

// A request that is still on its way, although its sender has given up.
struct LateRequest {
  int machine = kNobody;
  Request request;
};

struct State {
  const Layout* layout = nullptr;
  std::vector<Machine> machines;
  Random random{1};
  uint32_t time_s = 1U << 31;
  raft::Term last_term = 0;
  std::vector<size_t> parents{0};  // The tree of all committed entries.

  std::array<std::optional<Log>, kShardIdMax + 1> backups;  // By shard.
  std::shared_ptr<const JoinToken> job_record;
  // When each backup was taken, or 0 if it came from a node that should not serve.
  std::array<uint32_t, kShardIdMax + 1> backup_times{};
  Log upload;  // The file that WriteStaged sends.
  std::vector<std::shared_ptr<const JobContext>> jobs;
  std::shared_ptr<const LateRequest> late;
  Slip slip = Slip::kNone;  // The failure that the current action suffers.
  int requests_until_slip = 0;

  std::vector<Write> writes;
  Writes owed;          // Acknowledged writes that must not be lost.
  Writes conceded;      // Owed writes that an overtaken recovery has given up.
  Writes unsynced;      // Writes that a power cut has taken from a disk which had not synced them.
  bool harmed = false;  // Something has happened that may need an operator.
  std::vector<Generation> generations;
  std::array<Writes, kSlots> writes_in;
  std::array<Service, kSlots> served;
  std::array<uint64_t, kShardIdMax + 1> witnessed_users{};
  std::array<size_t, kShardIdMax + 1> newest_entry{};
  // The shards that have lost entries since all shards were last in contact.
  std::bitset<kShardIdMax + 1> forgetful;
  bool first_has_forgotten = false;     // Shard 1 has lost entries at some time.
  std::bitset<kShardIdMax + 1> listed;  // The shards that shard 1 has ever listed.
  bool beyond_limits = false;           // The invariants between shards no longer apply.
  std::string violation;                // The first violation found.

  int size() const { return static_cast<int>(machines.size()); }
  // Returns the shard for which the machine was set up, or whose disk a spare has.
  shards::ShardId ShardOf(int machine) const;
  const JobContext& ContextOf(const Job& job) const { return *jobs[std::stoul(job.context)]; }
  // Returns Machine::disks of all machines.
  std::vector<int> Disks() const;
  // Returns true if `later` has all committed entries of `log`.
  bool IsPrefix(const Log& log, const Log& later) const { return Has(later, log.tip); }
  bool Has(const Log& log, size_t entry) const;
  void ForEachLog(FunctionRef<void(const Log&)> visit) const;
  void Require(bool holds, std::string_view otherwise) {
    if (!holds && violation.empty()) violation = otherwise;
  }
  // Equal for states that differ only in random ids, and in the lengths of their histories.
  uint64_t Fingerprint() const;
};

}  // namespace kiwi::identity::sim
