// Routes messages between the transport and the parts of this node. It implements the interfaces
// through which the Raft node, the transport, the snapshot transfer and PeerCalls reach each other.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "cluster/membership/address_book.h"
#include "cluster/membership/cluster_options.h"
#include "raft/node/peers.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// A follower forwards proposals to the leader, in the low lane, so that they delay no
// acknowledgement. The other kinds of service messages belong to the
// snapshot transfer and to peers::PeerCalls.
inline constexpr raft::ServiceKind kForwardKind = 2 | raft::kServiceData | raft::kServiceBulk;
inline constexpr raft::ServiceKind kForwardAnswerKind =
    2 | raft::kServiceData | raft::kServiceReply;

// The router has no mutable state. Each base interface documents the threads on which its methods
// are called.
class PeerRouter final : public raft::Peers,
                         public raft::TransportHandler,
                         public raft::SnapshotHost,
                         public raft::ServiceWire {
 public:
  // The collaborators must exist while messages flow. The constructor uses only `calls`.
  struct Collaborators {
    raft::Node* node;
    raft::Storage* log;
    raft::Transport* transport;
    raft::SnapshotTransfer* snapshots;
    AddressBook* addresses;
    RemovalDetector* removal;
    peers::PeerCalls* calls;
  };

  PeerRouter(const ClusterOptions* options, const Collaborators& collaborators);

  // The gate returns the lowest index of a checkpoint that may be sent to a peer, or an error for
  // ProvideCheckpoint. It runs on the snapshot thread, so set it before the cluster starts.
  using SnapshotGate = std::function<Result<raft::LogIndex>(raft::NodeId)>;
  void SetSnapshotGate(SnapshotGate gate) { snapshot_gate_ = std::move(gate); }

  // --- raft::Peers ---
  void Send(const raft::Message& message) override;
  void Flush() override { parts_.transport->FlushData(); }
  void SendSnapshot(raft::Message message) override;
  Status Forward(raft::NodeId leader, std::string proposals) override;
  void AnswerForward(raft::NodeId origin, std::string answer) override;
  void MembersChanged(const raft::Membership& changed) override;
  void BroadcastTime(int64_t leader_us) override;
  void AskSynced(raft::NodeId peer, raft::LogIndex wanted) override;
  void SendPoisonReport(raft::NodeId peer, const raft::PoisonReport& report) override;
  raft::LogIndex WantedLogEnd() const override;
  void LeaderChanged(bool leading) override;

  // --- raft::TransportHandler ---
  void OnMessage(raft::Message&& message) override;
  void OnUnreachable(raft::NodeId peer) override;
  void OnService(raft::NodeId from, raft::ServiceKind kind, std::string&& payload) override;
  void OnDataUp(raft::NodeId peer) override;
  void OnDataDown(raft::NodeId peer) override;
  void OnDataDropped(raft::NodeId peer) override;
  void OnServiceUp(raft::NodeId peer) override;
  void OnServiceDialFailed(raft::NodeId peer, bool not_running) override;
  void OnServiceDown(raft::NodeId peer, raft::ServiceEnd end) override;
  void OnToldRemoved(raft::NodeId by) override;
  void OnPeerIdentity(const raft::PeerIdentity& peer) override;

  // --- raft::SnapshotHost ---
  void ReportSnapshot(raft::NodeId peer, bool success) override;
  raft::LogIndex FirstIndex() override;
  Status ProvideCheckpoint(raft::NodeId peer, raft::LogIndex index) override;
  bool QuorumAwaitsSnapshot() override;
  uint64_t AppendedBytes() override;
  Status SnapshotStaged(raft::Message message, std::unique_ptr<raft::SnapshotStage> stage) override;

  // --- raft::ServiceWire ---
  Status Send(raft::NodeId to, raft::ServiceKind kind, std::string payload) override;
  size_t Unsent(raft::NodeId to, raft::ServiceKind kind) override;

 private:
  void OnTime(raft::NodeId from, int64_t leader_us);

  const ClusterOptions& options_;
  const Collaborators parts_;
  SnapshotGate snapshot_gate_;
};

}  // namespace kiwi::membership
