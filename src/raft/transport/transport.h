// Sends messages between nodes over TCP. See docs/formats.md, "Between nodes".
//
// Two members are connected in three ways:
// - Each opens a message stream, which carries its heartbeats, votes and other control messages to
//   the peer. Messages may be lost, but keep their order.
// - Each opens a service stream, which carries the host's requests to the peer, and the peer's
//   replies. Nothing is lost or reordered while it is connected. When it breaks, both ends get one
//   OnServiceDown, before anything from a later connection. The results of unfinished requests are
//   then unknown, and nothing is resent.
// - The one with the lower id opens the data link, which carries the path of a write in both
//   directions: the Raft messages for which UsesDataLink is true, and service messages with
//   kServiceData. Like a service stream, it loses no service message without an OnDataDown.
// Non-members use a fourth kind of connection (calls.h).
//
// The transport's own thread makes all connections, and runs all but the data links. Those move to
// the data loop, which also serves clients, so that a write needs no handoff between threads. A
// busy data loop can therefore delay commits and reads, but not heartbeats. Those stop only once
// the data link has been down, or the data loop has hung, for link_timeout_ms.
//
// Every queue has a limit: beyond it, Send drops the message and tells the handler, and
// SendService fails. Unsent data in the socket stay below socket_backlog_bytes, and data that the
// peer has not processed stay below window_bytes. That bounds the delay of an acknowledgement.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/fault/link_faults.h"
#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::net {
class Loop;
}  // namespace kiwi::net

namespace kiwi::tls {
class Store;
}  // namespace kiwi::tls

namespace kiwi::raft {

class Calls;

struct PeerAddress {
  NodeId id = kNoNode;
  std::string host;  // a numeric address or a name
  int port = 0;
  uint64_t disk_id = 0;  // The only disk id that is accepted from the peer. 0: any.
  // Alternative address. While the peer is unreachable, connection attempts alternate between the
  // two addresses. Unused if other_port is 0.
  std::string other_host = {};
  int other_port = 0;
  bool operator==(const PeerAddress&) const = default;
};

// The IP address from which a node has authenticated (address_hints.h).
struct AddressHint {
  uint64_t name = 0;  // Checksum64 of the node's "host:port", which is too long for a handshake.
  std::string ip;

  static auto Fields(auto& h) { return std::tie(h.name, h.ip); }
  bool operator==(const AddressHint&) const = default;
};

// A node's description of itself, sent in the handshake once the other side has proven that it
// knows the secret.
struct PeerIdentity {
  uint64_t cluster_id = 0;
  uint64_t generation = 0;
  NodeId id = kNoNode;
  uint64_t disk_id = 0;     // the sender's own disk id
  uint64_t knows = 0;       // disk id that the sender expects the receiver to have; 0: any
  LogIndex membership = 0;  // index of the newest membership change that the sender has applied
  std::string host;         // the address at which other nodes reach the sender
  int port = 0;
  std::vector<AddressHint> hints = {};  // The sender's connected members.

  bool Valid() const { return id != kNoNode && host.size() <= 255 && port >= 0 && port <= 65535; }
  static auto Fields(auto& p) {
    return std::tie(p.cluster_id, p.generation, p.id, p.disk_id, p.knows, p.membership, p.host,
                    p.port, p.hints);
  }
  bool operator==(const PeerIdentity&) const = default;
};

// Kind of a service message. Users of the transport define the kinds; the transport looks only at
// the following three bits.
using ServiceKind = uint8_t;
// Marks a service message as a reply, which is sent on the stream that the peer opened. A message
// without this bit is a request, and uses the stream that this node opened.
inline constexpr ServiceKind kServiceReply = 0x80;
// Sends the message with low priority (Lane::kLow). Meant for bulk data such as snapshot chunks.
inline constexpr ServiceKind kServiceBulk = 0x40;
// Sends the message on the data link instead of a service stream.
inline constexpr ServiceKind kServiceData = 0x20;
// Maximum message size: enough for the largest entry, or for forwarded commands of that size, plus
// headers.
inline constexpr size_t kMessageBytesMax = kEntryBytesMax + (64 << 10);

constexpr bool UsesDataLink(MessageType type) {
  return type == MessageType::kAppend || type == MessageType::kAppendResponse ||
         type == MessageType::kCommit || type == MessageType::kReceipt;
}

// Returns true for the messages that may use either the data link or the message stream.
constexpr bool UsesEitherLink(MessageType type) {
  return type == MessageType::kReadIndex || type == MessageType::kReadIndexResponse;
}

// Transport::SendService and service_unsent, for the code that tests run without a transport.
class ServiceWire {
 public:
  virtual ~ServiceWire() = default;
  virtual Status Send(NodeId to, ServiceKind kind, std::string payload) = 0;
  virtual size_t Unsent(NodeId to, ServiceKind kind) = 0;
};

struct TransportOptions {
  NodeId self = kNoNode;
  uint64_t disk_id = 0;        // this node's disk id
  std::string announced_host;  // the address at which other nodes reach this node
  int announced_port = 0;
  // The cluster's secrets (raft.secret). Anyone who knows one can impersonate any node. This node
  // uses the first secret for outgoing connections and accepts any of them on incoming ones, so
  // that the secret can be rotated while the cluster runs. If the list is empty, no secret is
  // needed.
  std::vector<std::string> secrets;
  std::string bind = "127.0.0.1";  // numeric, "*" or "::*"; empty: does not listen
  int port = 0;                    // 0: any free port, see port()

  size_t frame_bytes = 256 << 10;  // payload per frame; 4 KiB to kFrameBytesMax
  // Entries of at least this size are compressed with LZ4; 0: never.
  size_t compress_min_bytes = 64 << 10;
  size_t max_message_bytes = kMessageBytesMax;  // longer incoming messages break the connection
  size_t socket_backlog_bytes = 512 << 10;
  // Limit for the entries and service messages that were sent to a peer but not yet processed by
  // it, in uncompressed bytes. An acknowledgement never waits behind more than this, however well
  // the data compress.
  size_t window_bytes = 4 << 20;

  // Send queue limits, per peer. An empty lane accepts one message of any size.
  size_t data_queue_bytes = size_t{128} << 20;
  size_t control_queue_count = 16384;
  size_t command_queue_bytes = size_t{64} << 20;
  size_t bulk_queue_bytes = size_t{16} << 20;

  // A kCommit for which no client waits is held back this long, because the next append makes it
  // unnecessary.
  int64_t commit_delay_us = 1000;
  int64_t connect_timeout_ms = 1000;
  int64_t handshake_timeout_ms = 3000;
  int64_t backoff_min_ms = 20;
  int64_t backoff_max_ms = 1000;  // The backoff doubles up to this, with 25 % jitter.
  // After this many consecutive failures the circuit breaker opens: the peer is dialled only every
  // backoff_max_ms.
  int breaker_failures = 5;
  int64_t ping_interval_ms = 500;  // on an established connection
  int64_t link_timeout_ms = 5000;  // A connection without progress for this long is closed.
  // Limit for accepted connections. At the limit, a new connection evicts one that has not
  // completed its handshake.
  size_t incoming_max = 64;
  // Maximum number of call connections (calls.h) in each direction. Connections between members are
  // counted separately.
  size_t call_links_max = 1024;
  int64_t call_idle_ms = 30'000;  // The caller closes a connection that is unused for this long.
  int64_t spin_us = 0;            // LoopOptions::spin_us

  const tls::Store* tls = nullptr;      // Must outlive the transport; null turns TLS off.
  fault::LinkFaults* faults = nullptr;  // not owned; null: none
};

enum class ServiceEnd : uint8_t {
  kOurs,    // The stream that this node opened broke; it is unknown which requests arrived.
  kTheirs,  // The stream that the peer opened broke; its pending requests get no replies.
};

// Called on the data loop for whatever concerns a data link, and otherwise on the transport's
// thread. Must not block. May call all functions of the transport except Stop and FlushData.
class TransportHandler {
 public:
  virtual ~TransportHandler() = default;
  virtual void OnMessage(Message&& message) = 0;
  // Reports that control messages to the peer were dropped, or that a message stream between the
  // two nodes broke. If the broken stream was the one that the peer opened, all messages received
  // on it have already been delivered. The data loop repeats the call if the data link breaks
  // later.
  virtual void OnUnreachable(NodeId peer) = 0;
  virtual void OnService(NodeId from, ServiceKind kind, std::string&& payload) = 0;
  virtual void OnServiceDown(NodeId peer, ServiceEnd end) = 0;
  virtual void OnDataUp(NodeId /*peer*/) {}
  // Reports that the data link broke. Comes before the OnDataUp of its successor.
  virtual void OnDataDown(NodeId /*peer*/) {}
  // Reports that Raft messages for the data link were dropped. Called on the transport's thread.
  virtual void OnDataDropped(NodeId /*peer*/) {}
  // Reports that this node's service stream to the peer is connected and accepts requests.
  virtual void OnServiceUp(NodeId /*peer*/) {}
  // Reports a failed attempt to open the service stream. `not_running` is true if the peer's host
  // has answered that nothing listens at the peer's only known address.
  virtual void OnServiceDialFailed(NodeId /*peer*/, bool /*not_running*/) {}
  // Reports that a peer has refused this node because the cluster has removed it, or has replaced
  // its disk. Called for each refusal.
  virtual void OnToldRemoved(NodeId /*by*/) {}
  // Called when another node identifies itself with this node's cluster id and generation, on a
  // dialed or an accepted connection. The connection is still refused afterwards if SetPeers did
  // not list that node, or listed it with a different disk id.
  virtual void OnPeerIdentity(const PeerIdentity& /*peer*/) {}
};

enum class LinkError : uint8_t {
  kRefused,      // nobody listens there
  kTimeout,      // connecting, the handshake or an established link timed out
  kReset,        // an established connection broke
  kUnreachable,  // no route, no such name, out of descriptors
  kHandshake,    // one side refused the other
  kCorrupt,      // a damaged or malformed frame
};
inline constexpr size_t kLinkErrors = 6;
std::string_view LinkErrorName(LinkError error);
std::string_view MessageTypeName(MessageType type);  // Returns a name such as "append-response".

enum class BreakerState : uint8_t { kClosed, kOpen, kHalfOpen };

struct PeerLinkStats {
  NodeId id = kNoNode;
  std::string address;             // "host:port"
  bool connected = false;          // true if the message stream and the data link are
  bool service_connected = false;  // true if the service stream is connected
  BreakerState breaker = BreakerState::kClosed;
  int64_t rtt_us = -1;           // round-trip time of the last ping; -1: not known
  int64_t last_contact_ms = -1;  // monotonic time of the last bytes from this peer; -1: never
  // Monotonic time at which the message stream last connected; -1: never.
  int64_t connected_since_ms = -1;
  uint64_t bytes_sent = 0;  // on all connections, including frame headers
  uint64_t bytes_received = 0;
  uint64_t messages_sent = 0;  // Raft messages, forwarded writes and their answers
  uint64_t messages_received = 0;
  uint64_t messages_dropped = 0;  // queue full, or not connected
  uint64_t services_sent = 0;
  uint64_t services_received = 0;
  uint64_t reconnects = 0;    // successful connects, not counting each stream's first
  uint64_t bytes_queued = 0;  // current total of all lanes
  uint64_t errors[kLinkErrors] = {};

  // Returns the time since last_contact_ms, or -1 if there was no contact.
  int64_t SilentMs() const;
  bool HeardWithin(int64_t ms) const { return last_contact_ms >= 0 && SilentMs() < ms; }
};

class Transport {
 public:
  // The handler must outlive the transport. It may be null if the transport only carries calls.
  Transport(const TransportOptions& options, TransportHandler* handler);
  ~Transport();  // Calls Stop.
  Transport(const Transport&) = delete;
  Transport& operator=(const Transport&) = delete;

  // Makes `loop` the data loop; the default is the transport's own. Call before either starts.
  // `loop` must stop after Stop, and before the transport is destroyed.
  void SetDataLoop(net::Loop* loop);
  Status Start();
  // Closes all connections. No callback is made after it returns. Idempotent. Must not be called
  // from a callback.
  void Stop();
  int port() const;  // port that it listens on, after Start; 0: none

  // --- For any thread, also before Start ---
  // Sets the cluster id and Membership::generation that a peer must share to connect as a member.
  // With cluster id 0, the initial value, the transport carries only calls. A change closes the
  // connections of all members.
  void SetGroup(uint64_t cluster_id, uint64_t generation);
  // Replaces the peer table, ignoring any entry for this node. Closes the connections to nodes that
  // are no longer listed or have a new address. Any unlisted id up to `last_id` belongs to a
  // removed node; when such a node connects, it is told that it was removed. For `membership`, see
  // PeerIdentity.
  void SetPeers(const std::vector<PeerAddress>& peers, NodeId last_id = kNoNode,
                LogIndex membership = 0);

  // `message.from` must be this node. Never blocks. A message is dropped if its peer is unknown or
  // not connected, or if a queue is full; then OnUnreachable or OnDataDropped follows. A message
  // for which UsesEitherLink is true takes the data link while that is up.
  void Send(const Message& message);
  // Queues a service message. If this returns ok, either the message arrives, in order with other
  // messages of the same priority, or OnServiceDown or OnDataDown is called. An error means that it
  // was not sent: kBusy (the queue is full), kNetwork (the stream is not connected), or
  // kInvalidArgument (the message is longer than max_message_bytes).
  Status SendService(NodeId to, ServiceKind kind, std::string payload);
  // Returns the bytes queued for `to` in the lane that `kind` uses, so that a sender can pace
  // itself. Returns 0 if the stream is not connected.
  size_t service_unsent(NodeId to, ServiceKind kind) const;
  // On the data loop, writes the data links' queued messages to their sockets now, instead of at
  // the end of the iteration. Does nothing on other threads.
  void FlushData();
  // Returns the interface for calling any node by its address.
  Calls& calls();

  std::vector<PeerLinkStats> stats() const;  // ascending by id
  PeerLinkStats StatsOf(NodeId id) const;    // for an unknown peer, the defaults
  // Incoming connections that were refused or failed, by LinkError.
  std::array<uint64_t, kLinkErrors> refused() const;

 private:
  class Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::raft
