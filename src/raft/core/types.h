// Basic types of Raft, named as in Ongaro's dissertation and etcd's raft.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

namespace kiwi::raft {

using NodeId = uint64_t;  // 0 is kNoNode
using Term = uint64_t;
using LogIndex = uint64_t;  // the first entry is 1

inline constexpr NodeId kNoNode = 0;

// The lowest feature level at which this build writes entries. It applies older ones too.
inline constexpr uint64_t kBaseFeatureLevel = 3;

// Maximum payload of an entry. The log, the transport and snapshots all accept entries up to this
// size. Client requests have a lower limit (raft/node/proposal.h), so that an entry accepted by one
// component is never refused by another.
inline constexpr uint64_t kEntryBytesMax = uint64_t{1280} << 20;

// Immutable and shared: the log's tail, the send queues and the applier use the same bytes.
using Payload = std::shared_ptr<const std::string>;

enum class EntryType : uint8_t {
  kNormal = 0,      // data belongs to the state machine (commands in their envelope), or is empty
  kConfChange = 1,  // data is an encoded ConfChange
};

struct Entry {
  Term term = 0;
  LogIndex index = 0;
  EntryType type = EntryType::kNormal;
  Payload data;  // null means empty

  std::string_view bytes() const { return data ? std::string_view(*data) : std::string_view(); }
};

// Raft's persistent state. Must be durable before any message that depends on it is sent.
struct HardState {
  Term term = 0;
  NodeId vote = kNoNode;
  LogIndex commit = 0;

  static auto Fields(auto& h) { return std::tie(h.term, h.vote, h.commit); }
  bool operator==(const HardState&) const = default;
};

// A member's addresses, disk id and feature level, as stored in the replicated Membership.
struct Member {
  NodeId id = kNoNode;
  std::string raft_host;    // address for other nodes
  int raft_port = 0;        // 0 if the node does not listen for peers (a single-node cluster)
  std::string client_host;  // address for clients, in redirections and CLUSTER SLOTS
  int client_port = 0;
  // The id of the member's disk, or 0 if it has none yet. If the disk id changes while the node id
  // stays the same, the member has lost everything that it had acknowledged.
  uint64_t disk_id = 0;
  uint64_t feature_level = 0;  // highest level that its build supports; 0: not known yet
  int client_tls_port = 0;     // for clients that use TLS; 0: none
  bool standby = false;  // the node asks to stay a learner (raft.standby); the core ignores this

  // Returns the port for redirecting a client, or 0 if there is none. A TLS client is never sent to
  // a plain port.
  int ClientPort(bool tls) const { return tls || client_port == 0 ? client_tls_port : client_port; }
  bool Valid() const;
  static auto Fields(auto& m) {
    return std::tie(m.id, m.raft_host, m.raft_port, m.client_host, m.client_port, m.disk_id,
                    m.feature_level, m.client_tls_port, m.standby);
  }
  bool operator==(const Member&) const = default;
};

// The members of the cluster, with their roles and addresses (dissertation 4.3, joint consensus).
// The log, each checkpoint and each snapshot hold a full copy of this struct; the copy with the
// highest index wins. Each list is sorted and has no duplicates.
struct Membership {
  std::vector<NodeId> voters;
  std::vector<NodeId> learners;
  std::vector<NodeId> voters_outgoing;  // the old voters; empty unless the configuration is joint
  std::vector<NodeId> learners_next;    // become learners when the joint configuration is left
  bool auto_leave = false;
  // Index of the entry that produced this record, or 0 at bootstrap. Replaying a change at or below
  // this index has no effect.
  LogIndex index = 0;
  // The term of the entry that last changed the set of voters. 0 if the voters have never changed,
  // or if there are two voters and a later no-op change has confirmed them
  // (Core::MaybeConfirmVoters).
  Term voters_term = 0;
  // cluster_id, shard and generation identify the Raft group, and never change within it. A
  // disaster recovery (kiwi-ctl recover) starts a new Raft group with a higher generation. See
  // docs/decisions/080.
  uint64_t cluster_id = 0;
  uint32_t shard = 1;
  uint64_t generation = 0;
  NodeId last_id = kNoNode;     // highest id ever used; ids are never reused
  std::vector<Member> members;  // member records of the nodes in the lists above, where known

  const Member* Find(NodeId id) const;
  // Return names for messages, such as "node 2 (kiwi-1)" and "nodes 2 (kiwi-1), 3 (kiwi-2)".
  std::string NameOf(NodeId id) const { return NamesOf({id}); }
  std::string NamesOf(const std::vector<NodeId>& ids) const;
  void Put(const Member& member);
  // True if the node is a voter or learner, in either half of a joint configuration.
  bool HasRole(NodeId id) const;
  // Returns the cluster's feature level: the highest level that all members support. NextMembership
  // refuses any change that would lower it, because the log may already contain commands that
  // require this level.
  uint64_t FeatureLevel() const;
  bool Valid() const;
  static auto Fields(auto& m) {
    return std::tie(m.voters, m.learners, m.voters_outgoing, m.learners_next, m.auto_leave, m.index,
                    m.voters_term, m.cluster_id, m.shard, m.generation, m.last_id, m.members);
  }
  bool operator==(const Membership&) const = default;
};

struct SnapshotMeta {
  LogIndex index = 0;  // the last entry it covers
  Term term = 0;       // that entry's term
  Membership membership;

  static auto Fields(auto& s) { return std::tie(s.index, s.term, s.membership); }
  bool operator==(const SnapshotMeta&) const = default;
};

}  // namespace kiwi::raft
