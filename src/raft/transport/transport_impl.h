#pragma once

#include <array>
#include <atomic>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/random.h"
#include "net/connector.h"
#include "net/listener.h"
#include "net/loop.h"
#include "raft/transport/call_hub.h"
#include "raft/transport/delay_line.h"
#include "raft/transport/link.h"
#include "raft/transport/link_security.h"
#include "raft/transport/peer.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

class Transport::Impl final : public LinkOwner {
 public:
  struct Group {
    uint64_t cluster_id = 0;
    uint64_t generation = 0;
    bool operator==(const Group&) const = default;
  };

  Impl(const TransportOptions& options, TransportHandler* handler);
  ~Impl() override;

  // As in Transport.
  Status Start();
  void Stop();
  int port() const;
  void SetGroup(Group group);
  void SetPeers(const std::vector<PeerAddress>& peers, NodeId last_id, LogIndex membership);
  void Send(Message message);
  Status SendService(NodeId to, ServiceKind kind, std::string payload);
  size_t service_unsent(NodeId to, ServiceKind kind) const;
  Calls& calls() { return calls_; }
  std::vector<PeerLinkStats> stats() const;
  std::array<uint64_t, kLinkErrors> refused() const;

  // --- LinkOwner ---
  PeerIdentity Introduce(const Link& link) override;
  Status OnIntroduced(Link& link, const PeerIdentity& peer) override;
  void OnEstablished(Link& link) override;
  void OnLinkMessage(Link& link, Message&& message) override;
  void OnLinkService(Link& link, ServiceKind kind, std::string&& payload) override;
  void OnLinkDown(Link& link, LinkError error, const Status& reason) override;
  void OnLinkGone(Link& link) override;

 private:
  // An incoming message that a fault delays.
  struct Incoming {
    bool is_message = false;
    Message message;
    ServiceKind kind = 0;
    std::string payload;
  };
  struct Record {
    std::unique_ptr<Link> link;
    // Null for an accepted link that is not identified yet.
    std::shared_ptr<Peer> peer;
    DelayLine<Incoming> held;
  };
  using AcceptedKey = std::pair<NodeId, StreamKind>;

  // --- any thread ---
  Group group() const;
  std::shared_ptr<Peer> FindPeer(NodeId id) const;
  std::shared_ptr<SendQueue> ServiceQueue(NodeId to, ServiceKind kind) const;
  void Unreachable(NodeId id, Peer* peer);

  // --- the loop's thread: iterations, ticks and faults ---
  bool EndIteration();
  void AfterOutput();
  void Tick();
  void ReconcilePeers();
  void CloseAllLinks(const Status& reason);
  void TellUnreachable();
  void EnforcePartitions();
  bool Cut(const Link& link) const;
  void ReleaseHeld();
  void DeliverHeld(Record& record, Incoming&& incoming);
  void HoldUp(Link& link, Incoming&& incoming, const fault::LinkVerdict& verdict);
  std::shared_ptr<SendQueue> MakeQueue(StreamKind stream);

  // --- the loop's thread: admission of peers ---
  Status CheckNotCopy(const PeerIdentity& peer) const;
  Status CheckMember(Link& link, const PeerIdentity& peer);

  // --- the loop's thread: dialling and accepting ---
  void OnAccept(int fd);
  void AddAccepted(const net::Socket& socket);
  bool EvictOne();
  void MaybeDial(const std::shared_ptr<Peer>& peer, StreamKind stream, int64_t now_ms);
  void OnConnected(const std::shared_ptr<Peer>& peer, StreamKind stream,
                   const net::ConnectResult& result);
  void DialFailed(Peer& peer, StreamKind stream, LinkError error, const Status& reason);
  void DialBroke(Peer& peer, StreamKind stream, LinkError error, const Status& reason);
  void BackOff(Dial& dial);
  void UpdateBreaker(Peer& peer);
  void EstablishDialed(Record& record);
  void EstablishAccepted(Record& record);
  void DownDialed(Record& record, LinkError error, const Status& reason);
  void DownAccepted(Record& record, LinkError error, const Status& reason);
  void Refused(LinkError error, const std::string& line);
  Record& RecordOf(const Link& link) { return links_.find(&link)->second; }

  const TransportOptions options_;
  TransportHandler* const handler_;
  fault::LinkFaults no_faults_;
  fault::LinkFaults& faults_;
  std::atomic<LogIndex> membership_{0};     // from SetPeers
  std::atomic<NodeId> last_id_{kNoNode};    // from SetPeers
  std::atomic<bool> restart_{false};        // the group changed
  std::atomic<bool> peers_changed_{false};  // the table of peers changed
  std::atomic<bool> stopping_{false};
  bool started_ = false;
  bool stopped_ = false;

  mutable Mutex mu_;
  Group group_ KIWI_GUARDED_BY(mu_);
  std::map<NodeId, std::shared_ptr<Peer>> peers_ KIWI_GUARDED_BY(mu_);
  // Unknown nodes to which messages were sent, for OnUnreachable.
  std::vector<NodeId> unknown_ KIWI_GUARDED_BY(mu_);

  // --- the loop's thread ---
  BodyCache bodies_;
  Random random_;
  LoginThrottle logins_;
  std::unordered_map<const Link*, Record> links_;
  std::map<AcceptedKey, Link*> accepted_;  // established links only
  size_t accepted_count_ = 0;              // all accepted links, established or not
  std::vector<std::shared_ptr<Peer>> loop_peers_;
  uint64_t faults_seen_ = 0;
  size_t held_count_ = 0;  // delayed messages in all records
  std::array<std::atomic<uint64_t>, kLinkErrors> refused_{};
  int64_t refusals_since_ms_ = 0;
  uint64_t refusals_shown_ = 0;
  uint64_t refusals_hidden_ = 0;

  // These come last, because their callbacks use the members above.
  net::Loop loop_;
  net::Resolver resolver_;  // Posts to the loop, so it must be destroyed first.
  LinkSecurity security_;
  CallHub calls_{options_, &faults_, &loop_, &security_};
  std::unique_ptr<net::Listener> listener_;
};

}  // namespace kiwi::raft
