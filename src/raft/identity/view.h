// Types used by the identity rules: a node's report about itself (NodeView), the join token that
// makes disks members of a shard, and the states in which a node refuses clients. A shard is one
// Raft group, called `group` in the code. Most clusters have only one shard.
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

// Name prefix of a staged file (NodeView::staged) that comes from --restore-from. Such a file
// belongs to no cluster, and seeds a new one.
inline constexpr std::string_view kClonePrefix = "clone-";

// A source of randomness, which returns 64 unpredictable bits at each call.
using Entropy = FunctionRef<uint64_t()>;

// A generation (Membership::generation) identifies one life of a shard, from a bootstrap or
// recovery to the next recovery. The value packs a timestamp, a counter and random bits, so that a
// later generation compares higher. The timestamp orders generations that were begun independently.
// Operators see only the counter.
inline constexpr int kGenerationRandomBits = 18;
inline constexpr int kGenerationCounterBits = 14;
inline uint64_t GenerationNumber(uint64_t generation) {
  return (generation >> kGenerationRandomBits) % (1U << kGenerationCounterBits);
}
// Returns the generation that follows `after`, with the next counter value. The result compares
// higher than `after` even if `time_s`, the Unix time in seconds, is earlier than the timestamp in
// `after`.
inline uint64_t NextGeneration(uint64_t after, uint32_t time_s, Entropy entropy) {
  const uint64_t now = uint64_t{time_s} << kGenerationCounterBits | GenerationNumber(after);
  return (std::max(after >> kGenerationRandomBits, now) + 1) << kGenerationRandomBits |
         entropy() >> (64 - kGenerationRandomBits);
}
// Returns a random cluster id or disk id: not 0, and small enough for a signed RESP integer.
inline uint64_t NewId(Entropy entropy) { return entropy() >> 1 | 1; }

// Returns the member's Raft address. The port is 0 if the node has no raft.port.
inline Address AddressOf(const raft::Member& member) {
  return {member.raft_host, member.raft_port};
}
// Returns null if no member has the address.
const raft::Member* FindMember(const raft::Membership& membership, const Address& address);
// Returns kInvalidArgument unless other nodes could reach a member with this record.
Status CheckMember(const raft::Member& member);

// The part of a JoinToken that reserves member id `node` for one specific node, identified by its
// address and disk id.
struct MemberReservation {
  raft::NodeId node = raft::kNoNode;
  Address address;  // The address that the node itself announces.
  uint64_t disk = 0;

  static auto Fields(auto& s) { return std::tie(s.node, s.address, s.disk); }
  bool operator==(const MemberReservation&) const = default;
};

// A one-time permission for the disks in `reservations` to become members of a shard; there is no
// other way to join. A token that begins a generation is called a bootstrap record. All other
// tokens are issued by a leader. A disk that accepts a token takes on the new disk id given in
// `membership`, so no token works twice.
struct JoinToken {
  raft::Membership membership;
  std::vector<MemberReservation> reservations;
  // The member that supplies the data to the others. If there is no donor, all members begin empty.
  raft::NodeId donor = raft::kNoNode;
  // The name of the donor's staged file (NodeView::staged), which holds the shard's data. If empty,
  // the donor keeps its existing log and disk id instead.
  std::string staged;
  uint64_t hash_seed = 0;  // Only for a generation that begins empty.
  // The first commands of the new generation, in their logged form. They count as committed.
  std::vector<std::vector<std::string>> commands;
  raft::LogIndex donor_index = 0;  // If the donor keeps its log, that log must reach this index.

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
  kEmpty,          // a member awaiting its shard's data, perhaps after damage
  kIntact,         // has a checkpoint and a log
  kDamaged,        // cannot be opened
};

// The options that decide how a node bootstraps or joins a shard.
struct Peers {
  std::vector<Address> listed;  // The peers that an uninitialized node contacts.
  Address listed_as;            // This node's own entry in the configured peer list, if any.
  bool may_add = false;    // The node may join as an additional member, not only as a replacement.
  bool bootstrap = false;  // raft.bootstrap.
  bool first = false;      // This node has the lowest id in the configured peer list.
  bool cluster_enabled = false;
  uint64_t voters_max = 0;  // raft.replication-factor.
  bool sets_users = false;  // The configuration sets a password or ACL users.
  bool cache = false;       // The node keeps its log only in memory (cache.h).

  static auto Fields(auto& p) {
    return std::tie(p.listed, p.listed_as, p.may_add, p.bootstrap, p.first, p.cluster_enabled,
                    p.voters_max, p.sets_users, p.cache);
  }
  bool operator==(const Peers&) const = default;
};

struct NodeView {
  raft::Member self;  // For an uninitialized node, the id is the configured one.
  Peers peers;
  Disk disk = Disk::kUninitialized;
  // The cluster id is 0 if the node is uninitialized, or too damaged to know its cluster.
  raft::Membership membership;
  // The newest generation that has fenced this disk (see Fence), or 0. A forked disk is fenced by
  // its own generation.
  uint64_t fenced_by = 0;
  bool removed = false;      // The shard has removed this member, or has replaced its disk.
  bool maybe_short = false;  // The log may lack entries that the node has acknowledged.
  bool diverged = false;     // The node keeps committed entries that its leader lacks.
  bool distrusted = false;   // The applied state differs from the shard's; the log is intact.
  raft::NodeId leader = raft::kNoNode;
  raft::Term last_term = 0;
  // The log's last index. If the disk is not intact, this is the index of a surviving checkpoint,
  // or 0 if there is none.
  raft::LogIndex last_index = 0;
  raft::LogIndex applied_index = 0;
  // The name of a file, in backup format, that can seed a new generation (kStageOwn). Files with
  // equal contents have equal names.
  std::string staged;
  // The bootstrap record that started this generation, kept until the generation has committed an
  // entry. The initial members pass it to each other through this field. Its commands are included
  // only if Hello::whole_record is set.
  std::optional<JoinToken> record;
  std::optional<Address> caller;  // A member that has recently sent a Hello (IsCaller).
  std::string damage;             // If the disk is damaged, the error message.
  std::string shard;              // An encoded shards::ShardView, or empty.
  // For an uninitialized node: the number of the shard that lists it as a member, according to a
  // recent request from another shard. 0 if there is none.
  uint32_t called_as = 0;
  // The log position (term and index) of the ACL users that ReadUsers would return, or 0. On a
  // damaged disk, this position may be later than the checkpoint.
  raft::Term users_term = 0;
  raft::LogIndex users_index = 0;
  // The disk is an older copy that has led beside its cluster (sole_voter.h), so its terms and
  // indexes say nothing about which writes it has. Such a disk is also fenced.
  bool forked = false;
  // An uninitialized node has started too recently for a cluster that lists it to have called.
  bool listening = false;
  // The log is `maybe_short` only because the machine has crashed, and raft.fsync accepts that.
  bool lost_unsynced = false;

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
                    v.users_index, v.forked, v.listening, v.lost_unsynced);
  }
  bool operator==(const NodeView&) const = default;
};

// Returns true if both belong to the same shard of the same cluster, in any generation.
inline bool SameShard(const raft::Membership& a, const raft::Membership& b) {
  return a.cluster_id != 0 && a.cluster_id == b.cluster_id && a.shard == b.shard;
}
// Returns the MemberReservation that matches the node's address and disk id, or null.
const MemberReservation* FindReservation(const JoinToken& token, const NodeView& node);
// Adds the node to the token's reservations and membership as member `id`, with a new disk id.
void AddReservation(const NodeView& node, raft::NodeId id, Entropy entropy, JoinToken* token);

// A node's answer to Hello, or the reason why there is none.
struct Surveyed {
  Address address;
  std::optional<NodeView> view;
  std::string error;
  bool refused = false;  // Something listens at the address, but the handshake failed.
};

// The states in which a node refuses clients, in order of severity. A node reports the most severe
// one that applies. Errors, /health and RAFT.STATUS all begin with the state's name.
enum class State : uint8_t {
  kServing,
  kWaiting,        // The node is waiting for something that may arrive without an operator.
  kUninitialized,  // The node belongs to no cluster.
  kNeedsRecovery,  // The node or its shard lacks acknowledged writes.
  kFenced,         // The node was removed, or a recovery has ended its generation.
};

std::string_view NameOf(State state);

// The kiwi-ctl subcommand that gets a node out of its state. It is an enum so that the simulator
// can act on the advice.
enum class Advice : uint8_t { kNone, kCreate, kAdd, kReplace, kRecover };

// Returns the advice as an instruction for the operator, or an empty string for kNone.
std::string_view RemedyOf(Advice advice);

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
