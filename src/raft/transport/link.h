// Connections between nodes. A Link runs the handshake, sends and receives frames, and checks that
// the peer is alive. LinkSecurity adds TLS before that. Used only on the connection's loop.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "base/unauthenticated.h"
#include "net/connection.h"
#include "net/connector.h"
#include "net/handshaker.h"
#include "net/tls/store.h"
#include "raft/core/message.h"
#include "raft/transport/address_hints.h"
#include "raft/transport/frame.h"
#include "raft/transport/handshake.h"
#include "raft/transport/send_queue.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

class Link;

// Per-peer counters. Thread-safe.
struct PeerCounters {
  std::atomic<int64_t> rtt_us{-1}, last_contact_ms{-1}, connected_since_ms{-1};
  std::atomic<uint64_t> bytes_sent{0}, bytes_received{0}, messages_sent{0}, messages_received{0},
      messages_dropped{0}, services_sent{0}, services_received{0}, reconnects{0};
  std::atomic<uint64_t> errors[kLinkErrors] = {};
};

// Accepts or refuses links, and receives their messages.
class LinkOwner {
 public:
  virtual ~LinkOwner() = default;
  // The next three methods belong to the handshake, so an owner of established links needs none.
  //
  // Returns the identity that this node sends to the peer. Called once both ends have proven that
  // they know the secret.
  virtual PeerIdentity Introduce(const Link& /*link*/) { return {}; }
  // Receives the peer's identity. An error refuses the connection with that reason.
  virtual Status OnIntroduced(Link& /*link*/, const PeerIdentity& /*peer*/) { return {}; }
  virtual void OnEstablished(Link& /*link*/) {}
  virtual void OnLinkMessage(Link& link, Message&& message) = 0;
  virtual void OnLinkService(Link& link, ServiceKind kind, std::string&& payload) = 0;
  // Reports that the link is closed. Called once, inside Link::Close or by the loop. The only
  // callback after this one is OnLinkGone.
  virtual void OnLinkDown(Link& link, LinkError error, const Status& reason) = 0;
  virtual void OnLinkGone(Link& link) = 0;  // the last callback: destroy the link
};

class Link final : public net::Connection::Handler {
 public:
  // A connection opened by this node to node `to` (kNoNode: to any node at this address).
  Link(LinkOwner* owner, const TransportOptions& options, net::Connection* connection,
       StreamKind stream, NodeId to);
  // An accepted connection. `logins` must outlive the link.
  Link(LinkOwner* owner, const TransportOptions& options, net::Connection* connection,
       LoginThrottle* logins);

  bool dialed() const { return dialed_; }
  bool encrypted() const { return connection_->uses_tls(); }
  bool established() const { return established_ && !down_; }
  bool was_established() const { return established_; }
  int64_t born_ms() const { return born_ms_; }
  Evictable AsEvictable() const;
  bool evicted() const { return evicted_; }
  // Returns true if an injected partition has left the handshake of an accepted link unanswered.
  bool stalled() const { return stalled_; }
  // stream() and peer() return the values agreed in the handshake. Before the handshake completes,
  // a dialed link returns the values that it is requesting.
  StreamKind stream() const { return stream_; }
  NodeId peer() const { return peer_; }
  // Empty until the handshake has completed.
  const PeerIdentity& identity() const { return identity_; }
  // Returns the node that the dialer wants to reach, or kNoNode if any node will do.
  NodeId wanted() const { return handshake_.wanted(); }
  // Returns the reason for which the peer has refused this node.
  Refusal told() const { return told_; }
  Refusal refusal() const { return refusal_; }
  const std::string& address() const { return address_; }

  // Sets the refusal code to send to the peer. Call from LinkOwner::OnIntroduced before returning
  // an error.
  void SetRefusal(Refusal refusal) { refusal_ = refusal; }
  // Moves the link to `loop` for good. It has no owner until `arrived` calls SetOwner there. If the
  // connection breaks on the way, `arrived` is destroyed without a call, and so must own the link.
  void MoveTo(net::Loop& loop, std::function<void()> arrived);
  // MoveTo, SetOwner and SetQueue are called from LinkOwner::OnEstablished.
  void SetOwner(LinkOwner* owner) { owner_ = owner; }
  void SetQueue(std::shared_ptr<SendQueue> queue) { queue_ = std::move(queue); }
  const std::shared_ptr<SendQueue>& queue() const { return queue_; }
  void SetCounters(std::shared_ptr<PeerCounters> counters) { counters_ = std::move(counters); }

  // Reserves `bytes` for the next service message in `lane`, so that its buffer is not reallocated
  // while it arrives.
  void ExpectService(Lane lane, size_t bytes) {
    lanes_[static_cast<size_t>(lane)].payload.reserve(bytes);
  }

  void Close(LinkError error, const Status& reason);
  // Closes the link at once, even if a refusal is still being sent.
  void Evict(const Status& reason);
  void Pump();
  void WriteNow() { connection_->WriteNow(); }
  void ReleaseProbes();  // Handles the pings and pongs whose injected delay has ended.
  bool WantsPump();      // True if frames are waiting, and may be sent now.
  void Tick(int64_t now_ms);

  // --- net::Connection::Handler ---
  void OnInput(net::Connection& connection) override;
  void OnDrained(net::Connection& connection) override;
  void OnClosed(net::Connection& connection, const Status& reason) override;

 private:
  // A partly received message.
  struct Assembly {
    explicit Assembly(size_t bytes_max) : entries(bytes_max) {}
    std::optional<Message> message;
    EntriesReader entries;
    bool in_service = false;
    ServiceKind kind = 0;
    std::string payload;
  };

  // A ping or pong that an injected fault delays.
  struct Probe {
    FrameType type = FrameType::kPing;
    std::string payload;
  };

  Status OnFrame(const Frame& frame);
  Status OnHandshakeFrame(const Frame& frame);
  Status OnIdentityFrame(const Frame& frame, std::string_view content);
  Status Refuse(Refusal refusal, const Status& reason);
  Status OnMessageFrame(const Frame& frame, Assembly& lane);
  Status OnEntriesFrame(const Frame& frame, Assembly& lane);
  Status OnServiceFrame(const Frame& frame, Assembly& lane);
  Status OnProbe(FrameType type, std::string_view payload);
  Status OnPong(std::string_view payload);
  void Deliver(Message&& message);
  void WriteFrame(FrameType type, std::string_view payload, uint8_t kind = 0);
  void WriteHandshake(FrameType type, uint8_t kind = 0, std::string_view content = {});
  // `mark` comes from SendWindow::TakeMark, and the pong returns it. With 0, the ping measures the
  // round-trip time.
  void WritePing(uint64_t mark);
  void SendProbe(FrameType type, std::string_view payload);
  // If an injected fault delays or blocks traffic from `from` to `to`, puts the ping or pong into
  // `line` and returns true.
  bool HoldProbe(NodeId from, NodeId to, FrameType type, std::string_view payload,
                 DelayLine<Probe>* line);
  bool Cut(NodeId from, NodeId to) const;
  void TickHandshake(int64_t now_ms);
  void CloseFor(const Status& reason);
  void Down(LinkError error, const Status& reason);

  LinkOwner* owner_;  // null during a move
  const TransportOptions& options_;
  net::Connection* connection_;  // null once the connection is gone
  const bool dialed_;
  const std::string address_;
  const PeerSource source_ = 0;
  LoginThrottle* const logins_ = nullptr;  // Null if this node has dialed.
  StreamKind stream_ = StreamKind::kMessages;
  NodeId peer_ = kNoNode;
  Handshake handshake_;
  PeerIdentity identity_;
  Refusal refusal_ = Refusal::kOther;
  Refusal told_ = Refusal::kOther;
  bool answered_ = false;  // A frame of the handshake has arrived.
  bool established_ = false;
  bool down_ = false;
  bool evicted_ = false;
  bool stalled_ = false;
  DelayLine<Probe> probes_in_;
  DelayLine<Probe> probes_out_;
  std::shared_ptr<SendQueue> queue_;
  std::shared_ptr<PeerCounters> counters_;
  Assembly lanes_[2];
  std::string scratch_;

  int64_t born_ms_;
  int64_t alive_ms_;  // when the peer last showed signs of life
  int64_t pinged_ms_ = 0;
  SendWindow window_;
  uint64_t written_ = 0;          // bytes given to the connection
  uint64_t taken_by_socket_ = 0;  // part of written_ that had been sent at the last tick
  size_t unparsed_bytes_ = 0;     // input that the last OnInput has counted, but left over
};

int64_t MonotonicMs();
inline Status CutByFault() { return {StatusCode::kNetwork, "cut by an injected fault"}; }

// Decides which connections need TLS, and which certificates belong to nodes. The cluster's secret
// is checked afterwards (handshake.h), with or without TLS. All callbacks run on the transport's
// loop, and only Stop may be called from another thread.
class LinkSecurity {
 public:
  // The arguments must outlive the object.
  LinkSecurity(const TransportOptions& options, net::Loop* loop, net::Resolver* resolver);

  // Works like net::ConnectTcp, and also tries the address in hints(). With TLS, succeeds only if
  // the peer's certificate is valid for `host`.
  void Connect(const std::string& host, int port, int64_t timeout_ms,
               std::function<void(net::ConnectResult)> done);
  // Takes ownership of an accepted descriptor. With TLS, succeeds only if the peer's certificate
  // may belong to a node.
  void Accept(int fd, std::function<void(Result<net::Socket>)> done);
  // Returns false while too many TLS handshakes are running. Accept must not be called then.
  bool has_room() const { return handshaker_.has_room(); }
  // Returns false if the current TLS settings forbid such a connection.
  bool Permits(bool dialed, bool encrypted) const;
  AddressHints& hints() { return hints_; }
  // Fails all handshakes. Call it before the loop stops.
  void Stop() { handshaker_.Stop(); }

 private:
  // Runs the TLS handshake on another thread, and calls `done` on the loop.
  void Handshake(net::Handshaker::Request request, net::Handshaker::Done done);
  bool IsNode(const tls::Session& session) const;

  const TransportOptions& options_;
  const tls::Store no_tls_{};
  const tls::Store& store_;
  net::Loop* const loop_;
  net::Resolver* const resolver_;
  AddressHints hints_;
  net::Handshaker handshaker_;
};

}  // namespace kiwi::raft
