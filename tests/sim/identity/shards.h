// The automatic behaviour of shards' leaders: they carry out the rules of src/cluster/shards/core.
// They check in, act as witnesses, exchange directories and users, and migrate slots.
#pragma once

#include <span>
#include <vector>

#include "cluster/shards/core/check_in.h"
#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/migration.h"
#include "raft/identity/view.h"
#include "sim/identity/servers.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Returns the commands of a bootstrap record.
std::vector<std::vector<std::string>> CommandsFor(const shards::GenerationStart& start);
void ApplyCommands(const JoinToken& record, Log* log);

// Operates on `state`, and keeps no state of its own.
class Shards {
 public:
  explicit Shards(State& state) : state_(state), servers_(state) {}

  // Work does what a leader does immediately, and Gossip what it does periodically. Both return
  // true if they have changed anything.
  bool Work();
  bool Gossip();
  void CheckRest();

  void Move(int slot, shards::ShardId target);
  void ChangeUsers();
  // Does what the leader of shard 1 does for shard add. It sends its requests through `nodes`.
  Status Add(int first, Nodes& nodes, std::span<const Address> addresses);
  void Waive(int leader);

 private:
  Log& log(int machine) const { return state_.machines[machine].drive.log; }
  // Returns true if the machine leads a shard, and has checked in.
  bool Serves(int machine) const;
  // Returns the leader of shard `id` as the machine reaches it, or kNobody.
  int Route(int machine, shards::ShardId id);
  Status Change(int leader, FunctionRef<Status(shards::ShardState&, Writes&)> change);
  Status Apply(int leader, const shards::DirectoryChange& change);
  Status Apply(int leader, const shards::Step& step, const Writes& chunk = {});
  void GiveUsers(int from, int to);

  Result<shards::ShardInfo> Bootstrap(int first, Nodes& nodes, std::span<const Surveyed> surveyed);

  shards::Standing Present(int leader) const;
  std::vector<Surveyed> SurveyFrom(int machine, std::span<const Address> addresses) const;
  void Settle(int machine, const Condition& verdict);
  void Vouch(int leader);
  void CheckIn(int leader);
  void Ask(int leader, shards::ShardId other);
  Condition Testify(int witness, int leader);

  bool Export(int leader);
  Status Send(int leader, const shards::Step& step);
  void WatchImport(int leader);

  State& state_;
  Servers servers_;
};

}  // namespace kiwi::identity::sim
