#include "sim/identity/state.h"

#include <algorithm>
#include <compare>

namespace kiwi::identity::sim {
namespace {

class Hasher {
 public:
  explicit Hasher(const State& state) : state_(state) {}

  void Add(uint64_t value) { hash_ = Random(hash_ ^ value).Next(); }
  void Add(std::strong_ordering order) { Add(order < 0 ? 0 : order == 0 ? 1 : 2); }
  // A random id counts by the order of its first appearance.
  void AddId(uint64_t id) {
    const size_t position = std::ranges::find(ids_, id) - ids_.begin();
    if (position == ids_.size()) ids_.push_back(id);
    Add(position);
  }
  void AddGeneration(uint64_t generation) {
    const size_t known = generations_.size();
    if (std::ranges::count(generations_, generation) == 0) generations_.push_back(generation);
    AddId(generation);
    if (generation == 0 || generations_.size() == known) return;
    for (const uint64_t other : generations_) {
      if (other == 0) continue;
      Add(generation <=> other);
      Add(GenerationNumber(generation) - GenerationNumber(other));
    }
    for (const Generation& g : state_.generations) {
      if (g.id == generation) Add(g.born + 2 * g.copied);
    }
  }
  void Add(const raft::Membership& group) {
    AddId(group.cluster_id);
    AddGeneration(group.generation);
    Add(group.last_id);
    for (const raft::Member& member : group.members) {
      const uint64_t votes = std::ranges::count(group.voters, member.id);
      Add(member.id << 16 | MachineAt(AddressOf(member)) << 1 | votes);
      AddId(member.disk_id);
    }
  }
  void Add(const JoinToken* token) {
    Add(token != nullptr ? token->donor + 1 : 0);
    if (token == nullptr) return;
    Add(token->membership);
    for (const MemberReservation& reservation : token->reservations) AddId(reservation.disk);
  }
  void Add(const Drive& d) {
    AddId(d.id);
    AddGeneration(d.fenced_by);
    Add(d.node << 9 | d.forked << 8 | static_cast<uint64_t>(d.kind) << 5 | d.removed << 4 |
        d.maybe_short << 3 | d.diverged << 2 | d.copy << 1 | d.staged.has_value());
    Add(d.record.get());
    Add((d.maybe_short && d.lost_unsynced) + 2 * (d.job != nullptr));
    if (!d.job) return;
    Add(d.job->record ? &*d.job->record : nullptr);
    for (const JobPart& part : d.job->job.parts) {
      AddGeneration(part.generation());
      Add(static_cast<uint64_t>(part.request.source) << 8 | MachineAt(part.nodes.front()));
    }
  }
  void Add(const shards::ShardState& state, uint64_t users) {
    Add(users);
    Add(state.directory.last_id);
    for (const shards::SlotRange& range : state.owned.ranges()) Add(range.first << 16 | range.last);
    for (const shards::SlotMap::Run& run : state.directory.slots.runs())
      Add(run.epoch << 32 | run.owner << 16 | run.range.first);
    for (const shards::ShardInfo& entry : state.directory.shards) {
      AddGeneration(entry.generation);
      Add(entry.users_version);
      for (const shards::NodeInfo& node : entry.nodes) Add(MachineAt(node.address));
    }
    for (const auto* const list : {&state.exports, &state.imports}) {
      for (const shards::Migration& m : *list) Add(m.number << 8 | static_cast<uint64_t>(m.phase));
    }
  }
  uint64_t hash() const { return hash_; }

 private:
  const State& state_;
  uint64_t hash_ = 0;
  std::vector<uint64_t> ids_{0};
  std::vector<uint64_t> generations_;
};

}  // namespace

shards::SlotSet RangeOf(int slot) {
  constexpr int kWidth = kSlotCount / kSlots;
  return shards::SlotSet(
      {static_cast<uint16_t>(slot * kWidth), static_cast<uint16_t>((slot + 1) * kWidth - 1)});
}

Address AddressOfMachine(int machine) { return {{'m', static_cast<char>('a' + machine)}, 1}; }

int MachineAt(const Address& address) {
  return address.host.size() == 2 ? address.host[1] - 'a' : kNobody;
}

shards::SlotSet HeldBy(const Log& log) {
  return log.shard ? log.shard->owned | log.shard->Arriving() : shards::SlotSet::All();
}

shards::ShardId State::ShardOf(int machine) const {
  if (machine < layout->shard_size * layout->shards) return 1 + machine / layout->shard_size;
  const Machine& m = machines[machine];
  return m.added_as != shards::kNoShard ? m.added_as : m.drive.group().shard;
}

std::vector<int> State::Disks() const {
  std::vector<int> disks(machines.size());
  std::ranges::transform(machines, disks.begin(), &Machine::disks);
  return disks;
}

bool State::Has(const Log& log, size_t entry) const {
  size_t at = log.tip;
  while (at > entry) at = parents[at];
  return at == entry;
}

void State::ForEachLog(FunctionRef<void(const Log&)> visit) const {
  const auto visit_drive = [&](const Drive& drive) {
    visit(drive.log);
    visit(drive.checkpoint);
    if (drive.staged) visit(*drive.staged);
  };
  for (const Machine& machine : machines) {
    visit_drive(machine.drive);
    if (machine.shelved) visit_drive(*machine.shelved);
  }
  for (const std::optional<Log>& backup : backups) {
    if (backup) visit(*backup);
  }
}

uint64_t State::Fingerprint() const {
  Hasher hasher(*this);
  std::vector<const Writes*> sets;
  for (const Machine& m : machines) {
    hasher.Add((m.leader + 1) << 4 | m.up << 3 | m.cut << 2 | m.foreign << 1 |
               m.shelved.has_value());
    hasher.Add(m.drive);
    hasher.Add(m.added_as << 1 | m.blocked());
    if (m.drive.log.shard) hasher.Add(static_cast<uint64_t>(m.checked.state));
    sets.push_back(&m.drive.stored);
    if (m.shelved) hasher.Add(*m.shelved);
  }
  hasher.Add(job_record.get());
  for (const std::optional<Log>& backup : backups) hasher.Add(backup.has_value());
  hasher.Add(forgetful.to_ulong() << 1 | beyond_limits);
  for (const uint64_t version : witnessed_users) hasher.Add(version);
  for (const Service& service : served) hasher.Add(service.epoch << 8 | service.shard);
  std::vector<const Log*> logs;
  ForEachLog([&](const Log& log) {
    hasher.Add(log.membership->cluster_id != 0);
    if (log.membership->cluster_id == 0) return;
    hasher.Add(*log.membership);
    if (log.shard) hasher.Add(*log.shard, log.users);
    for (const Log* const other : logs) {
      if (log.shard && other->shard)
        hasher.Add(log.shard->directory.version <=> other->shard->directory.version);
      if (other->membership->generation != log.membership->generation) continue;
      hasher.Add(std::tie(log.term, log.index) <=> std::tie(other->term, other->index));
      hasher.Add(log.membership->index <=> other->membership->index);
      hasher.Add(IsPrefix(log, *other) + 2 * IsPrefix(*other, log));
    }
    logs.push_back(&log);
    sets.push_back(&log.writes);
  });
  // Writes with the same holders are equivalent.
  std::vector<uint64_t> kinds;
  for (size_t w = 0; w < writes.size(); ++w) {
    if (!owed[w]) continue;
    uint64_t holders = 0;
    for (const Writes* const set : sets) holders = holders * 3 + set->test(w);
    kinds.push_back(holders);
  }
  std::ranges::sort(kinds);
  kinds.erase(std::unique(kinds.begin(), kinds.end()), kinds.end());
  for (const uint64_t holders : kinds) hasher.Add(holders);
  return hasher.hash();
}

}  // namespace kiwi::identity::sim
