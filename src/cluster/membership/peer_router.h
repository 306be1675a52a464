// Routes messages between the transport and the parts of this node. It implements the interfaces
// through which the Raft node, the transport, the snapshot transfer and Pub/Sub reach each other.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "cluster/membership/address_book.h"
#include "cluster/membership/checksums.h"
#include "cluster/membership/cluster_options.h"
#include "cluster/membership/settings_exchange.h"
#include "raft/node/peers.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::peers {
class PeerCalls;
}

namespace kiwi::pubsub {
class Invalidations;
class Pubsub;
}  // namespace kiwi::pubsub

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// The kinds of requests on the service streams between nodes. The snapshot transfer defines kind 1,
// and the folder clients defines 9, 10, 12 and 20 to 22.
//
// A follower forwards proposals to the leader.
inline constexpr raft::ServiceKind kForwardKind = 2;
inline constexpr raft::ServiceKind kForwardAnswerKind = kForwardKind | raft::kServiceReply;
// The leader sends the replicated clock, in microseconds.
inline constexpr raft::ServiceKind kTimeKind = 3;
// A member sends the new membership to a node that was removed.
inline constexpr raft::ServiceKind kRemovedKind = 4;
// A member sends its own raft::Member record, or relays the record of a member whose address has
// changed.
inline constexpr raft::ServiceKind kMemberKind = 7;
// A member sends a summary of its conditions, and asks whether the receiver accepts writes.
inline constexpr raft::ServiceKind kHealthKind = 8;
// A member asks how much of the log is on the receiver's disk.
inline constexpr raft::ServiceKind kSyncedKind = 11;
// A member sends its latest write checksums (checksums.h).
inline constexpr raft::ServiceKind kChecksumKind = 14;
// A member sends a raft::PoisonReport.
inline constexpr raft::ServiceKind kPoisonKind = 15;
// A member sends the settings in its configuration (settings_exchange.h).
inline constexpr raft::ServiceKind kSettingsKind = 16;

class HealthCheck;

// The parts of a node that exchange messages with other nodes on behalf of clients.
struct ClientMessaging {
  pubsub::Pubsub* pubsub;
  pubsub::Invalidations* invalidations;
  peers::PeerCalls* calls;
};

// The router has no mutable state. Each base interface documents the threads on which its methods
// are called.
class PeerRouter final : public raft::Peers,
                         public raft::TransportHandler,
                         public raft::SnapshotHost,
                         public raft::SnapshotWire {
 public:
  // The collaborators must exist while messages flow. The constructor only stores the pointers.
  struct Collaborators {
    raft::Node* node;
    raft::Storage* log;
    raft::Transport* transport;
    raft::SnapshotTransfer* snapshots;
    AddressBook* addresses;
    RemovalDetector* removal;
    ChecksumExchange* checksums;
    SettingsExchange* settings;
    HealthCheck* health;
    ClientMessaging clients;
  };

  PeerRouter(const ClusterOptions* options, const Collaborators& collaborators)
      : options_(*options), parts_(collaborators) {}

  // --- raft::Peers ---
  void Send(raft::Message message) override;
  void SendSnapshot(raft::Message message) override;
  Status Forward(raft::NodeId leader, std::string proposals) override;
  void AnswerForward(raft::NodeId origin, std::string answer) override;
  void MembersChanged(const raft::Membership& changed) override;
  void BroadcastTime(int64_t leader_us) override;
  void AskSynced(raft::NodeId peer, raft::LogIndex wanted) override;
  void SendPoisonReport(raft::NodeId peer, const std::string& report) override;
  raft::LogIndex WantedLogEnd() const override;
  void LeaderChanged(bool leading) override;

  // --- raft::TransportHandler ---
  void OnMessage(raft::Message&& message) override;
  void OnUnreachable(raft::NodeId peer) override;
  void OnService(raft::NodeId from, raft::ServiceKind kind, std::string&& payload) override;
  void OnServiceUp(raft::NodeId peer) override;
  void OnServiceDialFailed(raft::NodeId peer, bool not_running) override;
  void OnServiceDown(raft::NodeId peer, raft::ServiceEnd end) override;
  void OnToldRemoved(raft::NodeId by) override;
  void OnPeerIdentity(const raft::PeerIdentity& peer) override;

  // --- raft::SnapshotHost ---
  void ReportSnapshot(raft::NodeId peer, bool success) override;
  raft::LogIndex FirstIndex() override;
  Status ProvideCheckpoint(raft::LogIndex index) override;
  uint64_t AppendedBytes() override;
  Status SnapshotStaged(raft::Message message, std::unique_ptr<raft::SnapshotStage> stage) override;

  // --- raft::SnapshotWire ---
  Status Send(raft::NodeId to, raft::ServiceKind kind, std::string payload) override;
  size_t Unsent(raft::NodeId to, raft::ServiceKind kind) override;

 private:
  void OnTime(raft::NodeId from, std::string_view payload);
  void OnSyncedRequest(raft::NodeId from, std::string_view payload);
  void OnSyncedReply(raft::NodeId from, std::string_view payload);

  const ClusterOptions& options_;
  const Collaborators parts_;
};

}  // namespace kiwi::membership
