// The types of the identity rules: the view that a node reports of itself, the join token that
// makes disks members of a shard, and the states in which a node refuses clients. A shard is one
// Raft group, called `group` in the code. Most clusters have only one.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/address.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::identity {

inline constexpr size_t kMembersMax = 1000;
// The id of a new node may exceed the highest id so far by at most this much.
inline constexpr raft::NodeId kIdStrideMax = 1'000'000;

// Name prefix of a staged file (NodeView::staged) that belongs to no cluster and seeds a new one
// (--restore-from).
inline constexpr std::string_view kClonePrefix = "clone-";

// A source of randomness, which returns 64 unpredictable bits at each call.
using Entropy = FunctionRef<uint64_t()>;

// A generation (Membership::generation) identifies one life of a shard, from a bootstrap or
// recovery to the next recovery. It packs a time, a counter and random bits, and a later one
// compares higher. The time orders generations that were begun independently. Operators see only
// the counter.
inline constexpr int kGenerationRandomBits = 18;
inline constexpr int kGenerationCounterBits = 14;
inline uint64_t GenerationNumber(uint64_t generation) {
  return (generation >> kGenerationRandomBits) % (1U << kGenerationCounterBits);
}
// Returns the successor of generation `after`, with the next counter value. It compares higher than
// `after` even if `time_s`, the Unix time in seconds, is too low.
inline uint64_t NextGeneration(uint64_t after, uint32_t time_s, Entropy entropy) {
  const uint64_t now = uint64_t{time_s} << kGenerationCounterBits | GenerationNumber(after);
  return (std::max(after >> kGenerationRandomBits, now) + 1) << kGenerationRandomBits |
         entropy() >> (64 - kGenerationRandomBits);
}
// Returns a random cluster id or disk id: not 0, and small enough for a signed RESP integer.
inline uint64_t NewId(Entropy entropy) { return entropy() >> 1 | 1; }

// The address of a node's raft.port. A node without one has port 0.
inline Address AddressOf(const raft::Member& member) {
  return {member.raft_host, member.raft_port};
}
// Returns null if no member has the address.
const raft::Member* FindMember(const raft::Membership& membership, const Address& address);
// Returns kInvalidArgument unless other nodes could reach a member with this record.
Status CheckMember(const raft::Member& member);

// The part of a JoinToken that reserves the member id `node` for the node that has this address and
// this disk id.
struct Reservation {
  raft::NodeId node = raft::kNoNode;
  Address address;  // As the node announces it.
  uint64_t disk = 0;

  static auto Fields(auto& s) { return std::tie(s.node, s.address, s.disk); }
  bool operator==(const Reservation&) const = default;
};

// A one-time permission for the disks in `reservations` to become members of a shard; there is no
// other way to join. A token that begins a generation is called a bootstrap record; a leader issues
// all others. Accepting a token gives the disk a new id, the one in `membership`, so no token works
// twice.
struct JoinToken {
  raft::Membership membership;
  std::vector<Reservation> reservations;
  // The member from which the others get the data. Without one, all begin empty.
  raft::NodeId donor = raft::kNoNode;
  // The name of the donor's file with the shard's data (NodeView::staged). If empty, the donor
  // keeps its log and its disk id.
  std::string staged;
  uint64_t hash_seed = 0;  // Only for a generation that begins empty.
  // The first commands of the new generation, in their logged form. They count as committed.
  std::vector<std::vector<std::string>> commands;
  raft::LogIndex donor_index = 0;  // Minimum last index of a donor that keeps its log.

  JoinToken WithoutCommands() const {
    return {membership, reservations, donor, staged, hash_seed, /*commands=*/{}, donor_index};
  }
  bool Valid() const;
  static auto Fields(auto& t) {
    return std::tie(t.membership, t.reservations, t.donor, t.staged, t.hash_seed, t.commands,
                    t.donor_index);
  }
  bool operator==(const JoinToken&) const = default;
};

enum class Disk : uint8_t {
  kUninitialized,  // has never been a member
  kEmpty,          // a member that waits for its shard's data, perhaps after damage
  kIntact,         // has a checkpoint and a log
  kDamaged,        // cannot be opened
};

// The options that decide how a node bootstraps or joins a shard.
struct Peers {
  std::vector<Address> listed;  // The other nodes that an uninitialized node asks.
  Address listed_as;            // This node's own entry in that list, if it has one.
  bool may_add = false;         // May become a new member, and not just replace one.
  bool bootstrap = false;       // raft.bootstrap.
  bool first = false;           // This node has the lowest id in that list.
  bool cluster_enabled = false;
  uint64_t voters_max = 0;  // raft.replication-factor.
  bool sets_users = false;  // The configuration has a password or users.

  static auto Fields(auto& p) {
    return std::tie(p.listed, p.listed_as, p.may_add, p.bootstrap, p.first, p.cluster_enabled,
                    p.voters_max, p.sets_users);
  }
  bool operator==(const Peers&) const = default;
};

struct NodeView {
  raft::Member self;  // An uninitialized node gives its configured id.
  Peers peers;
  Disk disk = Disk::kUninitialized;
  // The cluster id is 0 if the node is uninitialized, or too damaged to know its cluster.
  raft::Membership membership;
  // The newest generation that has fenced this disk (see Fence), or 0.
  uint64_t fenced_by = 0;
  bool removed = false;      // The shard has removed this member, or has replaced its disk.
  bool maybe_short = false;  // The log may lack entries that the node has acknowledged.
  bool diverged = false;     // The node keeps committed entries that its leader lacks.
  bool distrusted = false;   // The applied state differs from the shard's; the log is intact.
  raft::NodeId leader = raft::kNoNode;
  raft::Term last_term = 0;
  // The log's last index. If the disk is not intact: the index of a remaining checkpoint, or 0.
  raft::LogIndex last_index = 0;
  raft::LogIndex applied_index = 0;
  // The name of a file, in backup format, that can seed a new generation (StageOwn). Files with
  // equal contents have equal names.
  std::string staged;
  // The JoinToken that started this generation, kept until the generation has committed an entry.
  // The initial members get it from each other through this field. It includes the commands only if
  // Hello::whole_record is set.
  std::optional<JoinToken> record;
  std::optional<Address> caller;  // A member that has recently sent a Hello (IsCaller).
  std::string damage;             // The error of a damaged disk.
  std::string shard;              // An encoded shards::ShardView, or empty.
  // The shard that lists this uninitialized node as a member, according to a recent call from
  // another shard. 0: none.
  uint32_t called_as = 0;
  // Term and index of the log entry whose ACL users ReadUsers returns, or 0. After damage it may be
  // later than the checkpoint.
  raft::Term users_term = 0;
  raft::LogIndex users_index = 0;

  bool uninitialized() const { return disk == Disk::kUninitialized; }
  bool fenced() const { return fenced_by != 0 || removed; }
  // Returns true if the node has lost track of its shard: it knows no cluster, was removed, or a
  // recovery has ended its generation.
  bool orphaned() const { return membership.cluster_id == 0 || fenced(); }
  bool Valid() const;
  static auto Fields(auto& v) {
    return std::tie(v.self, v.peers, v.disk, v.membership, v.fenced_by, v.removed, v.maybe_short,
                    v.diverged, v.distrusted, v.leader, v.last_term, v.last_index, v.applied_index,
                    v.staged, v.record, v.caller, v.damage, v.shard, v.called_as, v.users_term,
                    v.users_index);
  }
  bool operator==(const NodeView&) const = default;
};

// Returns true if both belong to the same shard of the same cluster, in any generation.
inline bool SameShard(const raft::Membership& a, const raft::Membership& b) {
  return a.cluster_id != 0 && a.cluster_id == b.cluster_id && a.shard == b.shard;
}
// Returns the Reservation that matches the node's address and disk id, or null.
const Reservation* FindReservation(const JoinToken& token, const NodeView& node);
// Adds the node to the token's reservations and membership as member `id`, with a new disk id.
void AddReservation(const NodeView& node, raft::NodeId id, Entropy entropy, JoinToken* token);

// A node's answer to Hello, or the reason why there is none.
struct Surveyed {
  Address address;
  std::optional<NodeView> view;
  std::string error;
  bool refused = false;  // A process listens there, but the handshake fails.
};

// The states in which a node refuses clients, in order of severity. A node reports the most severe
// one that applies. Errors, /health and RAFT.STATUS all begin with the state's name.
enum class State : uint8_t {
  kServing,
  kWaiting,        // The node lacks something that may arrive by itself.
  kUninitialized,  // The node belongs to no cluster.
  kNeedsRecovery,  // The node or its shard lacks acknowledged writes.
  kFenced,         // The node was removed, or a recovery has ended its generation.
};

std::string_view NameOf(State state);

// The kiwi-ctl subcommand that gets a node out of its state. It is an enum so that the simulator
// can act on the advice.
enum class Advice : uint8_t { kNone, kCreate, kAdd, kReplace, kRecover };

struct Condition {
  State state = State::kServing;
  std::string reason;
  Advice advice = Advice::kNone;

  // Returns "STATE: reason; advice".
  std::string ToString() const;
  bool Valid() const { return state <= State::kFenced && advice <= Advice::kRecover; }
  static auto Fields(auto& c) { return std::tie(c.state, c.reason, c.advice); }
  bool operator==(const Condition&) const = default;
};

// Returns the state of an initialized node, with the reason if it cannot serve. For an
// uninitialized node, use NextStep.
Condition ConditionOf(const NodeView& node);

}  // namespace kiwi::identity
