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
#include "raft/identity/protocol.h"
#include "raft/identity/view.h"

namespace kiwi::identity::sim {

inline constexpr int kNobody = -1;
inline constexpr size_t kWritesMax = 256;

inline constexpr shards::ShardId kShards = 3;
// An interrupted shard add uses up an id, so ids exceed the number of shards.
inline constexpr shards::ShardId kShardIdMax = 5;
inline constexpr int kSlots = 4;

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

// A data directory.
struct Drive {
  uint64_t id = 0;
  raft::NodeId node = raft::kNoNode;
  Disk kind = Disk::kUninitialized;
  Log log;
  Log checkpoint;
  uint64_t fenced_by = 0;
  bool forked = false;
  bool removed = false;
  bool maybe_short = false;
  bool diverged = false;
  std::shared_ptr<const JoinToken> record;
  std::optional<Log> staged;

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

  void Restart() {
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
  std::shared_ptr<const LateRequest> late;

  std::vector<Write> writes;
  Writes owed;  // Acknowledged writes that must not be lost.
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
