// The servers' automatic behaviour: they carry out the rules of src/raft/identity, over an abstract
// model of Raft.
//
// A shard commits at once on all connected members, if a majority of its voters is among them. A
// member is connected only with the disk that the leader's membership names, and in the same
// generation.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "raft/identity/protocol.h"
#include "raft/identity/view.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Operates on `state`, and keeps no state of its own.
class Servers {
 public:
  explicit Servers(State& state) : state_(state) {}

  // Returns true if both are up, and on the same side of the cut.
  bool Reaches(int from, int to) const;
  NodeView View(int machine) const;
  // Returns the condition that the node reports to clients. A member without a leader advises a
  // recovery, unless it knows of one.
  Condition Describe(int machine);
  Result<std::string> Handle(int machine, const Request& request);

  void Wipe(int machine);
  // Ends the connections and leaderships that cannot last. Call it after each fault.
  void Disconnect();
  // Lets the servers work for some rounds. Returns true if they have nothing left to do.
  bool Run(int rounds);
  // Lets clients write to every node that accepts.
  void Serve();

  // Only the writes of clients are committed without `sync`.
  void Commit(int leader, FunctionRef<void(Log&)> change, bool sync = true);
  // Commits `member` as a learner, in place of any member with its id.
  void CommitLearner(int leader, const raft::Member& member);
  void CommitRemoval(int leader, raft::NodeId id);

  uint64_t operator()() { return state_.random.Next(); }  // Serves as an Entropy source.

 private:
  Drive& drive(int machine) const { return state_.machines[machine].drive; }
  Condition DescribeDisk(int machine);
  bool Runs(int machine) const;
  bool Connects(int leader, int machine) const;
  bool IsMajority(int leader, FunctionRef<bool(int)> counts) const;
  void ChangeMembership(int leader, FunctionRef<void(raft::Membership&)> change);
  void CatchUp(int leader, int machine);
  // Returns true if a member that reaches the machine, a sole voter, has outgrown its disk.
  bool IsOutgrown(int machine) const;
  // Lets a sole voter hear its callers. Returns true if it finds its disk to be an older copy.
  bool Listen(int machine);
  bool Elect(int candidate);
  bool Lead(int leader);
  void Write(int leader, int slot);
  bool Greet(int from, int to);
  bool Hear(int machine, const NodeView& self, const NodeView& other);
  std::vector<Surveyed> SurveyFrom(int machine, std::span<const Address> addresses) const;
  // Takes one step of a node that is not a member, unless `act` is false. Returns its condition
  // afterwards.
  Condition Enter(int machine, bool act);
  Status Ask(int machine, const NodeView& self, int leader, bool act);
  Status Bootstrap(int machine, const NodeView& self);
  Status Take(int machine, const JoinToken& token);
  void Fence(int machine, const raft::Membership& successor);
  void CheckRest();

  State& state_;
};

}  // namespace kiwi::identity::sim
