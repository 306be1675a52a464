#include "raft/transport/transport.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <iterator>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/mutex.h"
#include "base/random.h"
#include "net/connector.h"
#include "net/listener.h"
#include "net/loop.h"
#include "raft/transport/call_hub.h"
#include "raft/transport/link.h"
#include "raft/transport/send_queue.h"

namespace kiwi::raft {

// State of the attempts to open one of a peer's two streams. Used only by the loop.
struct Dial {
  Link* link = nullptr;  // set once the connection exists
  bool connecting = false;
  bool elsewhere = false;  // using PeerAddress::other_host
  int64_t next_ms = 0;     // earliest time of the next attempt
  int64_t backoff_ms = 0;
  int failures = 0;  // consecutive
  bool was_connected = false;
  int64_t connected_since_ms = 0;
  std::string last_error;  // last logged error, so that repeats are not logged
};

enum class QueueUse : uint8_t { kMessages = 0, kRequests = 1, kReplies = 2 };

// A known node: its address, its send queues, and the attempts to connect to it.
class Peer {
 public:
  Peer(PeerAddress a, std::shared_ptr<PeerCounters> c)
      : address(std::move(a)), counters(std::move(c)), disk_id(address.disk_id) {}

  const PeerAddress address;                     // address.disk_id may be outdated; use `disk_id`
  const std::shared_ptr<PeerCounters> counters;  // kept when the address changes

  // --- any thread ---
  bool At(PeerAddress a) const {
    a.disk_id = address.disk_id;
    return a == address;
  }
  // Returns true if `log` is the disk id that the cluster expects of this peer, or if it expects
  // none.
  bool Accepts(uint64_t log) const {
    const uint64_t known = disk_id.load(std::memory_order_acquire);
    return known == 0 || known == log;
  }

  std::shared_ptr<SendQueue> queue(QueueUse use) const {
    MutexLock lock(mu_);
    return queues_[static_cast<size_t>(use)];
  }
  void SetQueue(QueueUse use, std::shared_ptr<SendQueue> queue) {
    MutexLock lock(mu_);
    queues_[static_cast<size_t>(use)] = std::move(queue);
  }
  // Drops the queue for `use` if it is still `queue`. A newer connection may already have replaced
  // it.
  void DropQueue(QueueUse use, const std::shared_ptr<SendQueue>& queue) {
    MutexLock lock(mu_);
    if (queues_[static_cast<size_t>(use)] == queue) queues_[static_cast<size_t>(use)].reset();
  }
  std::atomic<uint64_t> disk_id;         // from the last SetPeers; 0: any
  std::atomic<bool> unreachable{false};  // true if a call to OnUnreachable is pending
  std::atomic<BreakerState> breaker{BreakerState::kClosed};

  // --- the loop's thread ---
  Dial& dial(StreamKind stream) { return dials[stream == StreamKind::kMessages ? 0 : 1]; }
  Dial dials[2];
  bool gone = false;  // removed from the table

 private:
  mutable Mutex mu_;
  std::shared_ptr<SendQueue> queues_[3] KIWI_GUARDED_BY(mu_);
};

// Holds the table of peers, which all threads use, and the links, which only the loop uses.
class Transport::Impl final : public LinkOwner {
 public:
  struct Group {
    uint64_t cluster_id = 0;
    uint64_t generation = 0;
    bool operator==(const Group&) const = default;
  };

  Impl(const TransportOptions& options, TransportHandler* handler);
  ~Impl() override;

  // These implement the methods of Transport with the same names.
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
  // An incoming message that is being delayed by an injected fault.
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
  void ReportUnreachablePeers();
  void EnforcePartitions();
  bool Cut(const Link& link) const;
  void ReleaseHeld();
  void DeliverHeld(Record& record, Incoming&& incoming);
  void DelayOrDeliver(Link& link, Incoming&& incoming, const fault::LinkVerdict& verdict);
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
  std::atomic<bool> restart_{false};        // SetGroup changed group_
  std::atomic<bool> peers_changed_{false};  // the table of peers changed
  std::atomic<bool> stopping_{false};
  bool started_ = false;
  bool stopped_ = false;

  mutable Mutex mu_;
  Group group_ KIWI_GUARDED_BY(mu_);
  std::map<NodeId, std::shared_ptr<Peer>> peers_ KIWI_GUARDED_BY(mu_);
  // Message destinations that are not in the peer table. The loop reports them to OnUnreachable.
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
  size_t held_count_ = 0;  // messages delayed by injected faults, across all links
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

namespace {

constexpr std::string_view kErrorNames[kLinkErrors] = {"refused",     "timeout",   "reset",
                                                       "unreachable", "handshake", "corrupt"};
constexpr std::string_view kMessageNames[] = {"?",
                                              "append",
                                              "append-response",
                                              "vote",
                                              "vote-response",
                                              "pre-vote",
                                              "pre-vote-response",
                                              "heartbeat",
                                              "heartbeat-response",
                                              "snapshot",
                                              "timeout-now",
                                              "read-index",
                                              "read-index-response",
                                              "transfer-leader",
                                              "recovery",
                                              "recovery-response",
                                              "diverged"};
constexpr size_t kUnknownMax = 64;
constexpr int64_t kTickMs = 10;

TransportOptions Sanitized(TransportOptions o) {
  o.frame_bytes = std::clamp<size_t>(o.frame_bytes, 4 << 10, kFrameBytesMax);
  o.backoff_min_ms = std::max<int64_t>(1, o.backoff_min_ms);
  o.backoff_max_ms = std::max(o.backoff_min_ms, o.backoff_max_ms);
  o.socket_backlog_bytes = std::max(o.socket_backlog_bytes, o.frame_bytes);
  // With no secret configured, use the empty string, which everyone knows.
  if (o.secrets.empty()) o.secrets.emplace_back();
  return o;
}

net::LoopOptions LoopFor(const TransportOptions& o) {
  net::LoopOptions options;
  options.name = "kiwi-raft";
  options.read_chunk_bytes = 256 << 10;
  options.spin_us = o.spin_us;
  options.close_linger_ms = 1000;
  return options;
}

}  // namespace

std::string_view MessageTypeName(MessageType type) {
  const auto i = static_cast<size_t>(type);
  return i < std::size(kMessageNames) ? kMessageNames[i] : kMessageNames[0];
}

std::string_view LinkErrorName(LinkError error) { return kErrorNames[static_cast<size_t>(error)]; }

int64_t PeerLinkStats::SilentMs() const {
  return last_contact_ms < 0 ? -1 : std::max<int64_t>(0, MonotonicMs() - last_contact_ms);
}

// --- The table of peers, and sending (any thread) ---

Transport::Impl::Impl(const TransportOptions& options, TransportHandler* handler)
    : options_(Sanitized(options)),
      handler_(handler),
      faults_(options.faults != nullptr ? *options.faults : no_faults_),
      bodies_({options_.frame_bytes, options_.compress_min_bytes}),
      random_(EntropySeed()),
      loop_(LoopFor(options_)),
      security_(options_, &loop_, &resolver_) {
  loop_.SetEndOfIteration([this] { return EndIteration(); });
  loop_.AddTimer(kTickMs, [this] { Tick(); });
}

Transport::Impl::~Impl() { Stop(); }

Status Transport::Impl::Start() {
  KIWI_CHECK(!started_ && !stopped_, "a transport is started once");
  if (!options_.bind.empty()) {
    net::ListenerOptions listen;
    listen.bind = {options_.bind};
    listen.port = options_.port == 0 ? net::ListenerOptions::kAnyPort : options_.port;
    listener_ = std::make_unique<net::Listener>(
        &loop_, listen, [this](int fd) { OnAccept(fd); }, [this] { return security_.has_room(); });
    KIWI_RETURN_IF_ERROR(listener_->Start());
  }
  KIWI_RETURN_IF_ERROR(loop_.Start());
  started_ = true;
  return Status::Ok();
}

void Transport::Impl::Stop() {
  if (std::exchange(stopped_, true)) return;
  stopping_.store(true, std::memory_order_release);
  if (listener_ != nullptr) listener_->Close();
  calls_.StopTaking();
  security_.Stop();
  loop_.Stop();
  calls_.FailRemaining();
}

int Transport::Impl::port() const { return listener_ != nullptr ? listener_->port() : 0; }

Transport::Impl::Group Transport::Impl::group() const {
  MutexLock lock(mu_);
  return group_;
}

void Transport::Impl::SetGroup(Group group) {
  {
    MutexLock lock(mu_);
    if (std::exchange(group_, group) == group) return;
  }
  restart_.store(true, std::memory_order_release);
  loop_.Wake();
}

void Transport::Impl::SetPeers(const std::vector<PeerAddress>& peers, NodeId last_id,
                               LogIndex membership) {
  {
    MutexLock lock(mu_);
    std::map<NodeId, std::shared_ptr<Peer>> table;
    for (const PeerAddress& address : peers) {
      if (address.id == options_.self || address.id == kNoNode) continue;
      const auto it = peers_.find(address.id);
      if (it != peers_.end() && it->second->At(address)) {
        it->second->disk_id.store(address.disk_id, std::memory_order_release);
        table[address.id] = it->second;
        continue;
      }
      auto counters = it != peers_.end() ? it->second->counters : std::make_shared<PeerCounters>();
      table[address.id] = std::make_shared<Peer>(address, std::move(counters));
    }
    peers_ = std::move(table);
    last_id_.store(last_id, std::memory_order_release);
    membership_.store(membership, std::memory_order_release);
  }
  peers_changed_.store(true, std::memory_order_release);
  loop_.Wake();
}

std::shared_ptr<Peer> Transport::Impl::FindPeer(NodeId id) const {
  MutexLock lock(mu_);
  const auto it = peers_.find(id);
  return it != peers_.end() ? it->second : nullptr;
}

void Transport::Impl::Unreachable(NodeId id, Peer* peer) {
  if (peer != nullptr) {
    peer->unreachable.store(true, std::memory_order_release);
  } else {
    MutexLock lock(mu_);
    if (unknown_.size() < kUnknownMax &&
        std::find(unknown_.begin(), unknown_.end(), id) == unknown_.end()) {
      unknown_.push_back(id);
    }
  }
  loop_.Wake();
}

void Transport::Impl::Send(Message message) {
  const NodeId to = message.to;
  if (to == options_.self || to == kNoNode) return;
  if (message.from == kNoNode) message.from = options_.self;
  const std::shared_ptr<Peer> peer = FindPeer(to);
  if (peer == nullptr) return Unreachable(to, nullptr);
  const fault::LinkVerdict verdict =
      faults_.Evaluate(options_.self, to, MessageTypeName(message.type));
  const std::shared_ptr<SendQueue> queue = peer->queue(QueueUse::kMessages);
  // Drop the message without OnUnreachable, to simulate a loss that the sender does not notice.
  if (verdict.drop && queue != nullptr) return;
  Status status;
  if (queue == nullptr) {
    status = Status(StatusCode::kNetwork, "not connected");
  } else {
    if (verdict.duplicate) status = queue->Push(message, verdict);
    if (status.ok()) status = queue->Push(std::move(message), verdict);
  }
  if (!status.ok()) {
    peer->counters->messages_dropped.fetch_add(1, std::memory_order_relaxed);
    return Unreachable(to, peer.get());
  }
  loop_.Wake();
}

std::shared_ptr<SendQueue> Transport::Impl::ServiceQueue(NodeId to, ServiceKind kind) const {
  const bool reply = (kind & kServiceReply) != 0;
  MutexLock lock(mu_);
  const auto it = peers_.find(to);
  if (it == peers_.end()) return nullptr;
  return it->second->queue(reply ? QueueUse::kReplies : QueueUse::kRequests);
}

Status Transport::Impl::SendService(NodeId to, ServiceKind kind, std::string payload) {
  if (payload.size() > options_.max_message_bytes) {
    return Status(StatusCode::kInvalidArgument,
                  "a service message of " + std::to_string(payload.size()) +
                      " bytes exceeds the limit of " + std::to_string(options_.max_message_bytes));
  }
  const std::shared_ptr<SendQueue> queue = ServiceQueue(to, kind);
  if (queue == nullptr || faults_.Partitioned(options_.self, to)) {
    return Status(StatusCode::kNetwork, "not connected to node " + std::to_string(to));
  }
  fault::LinkVerdict verdict;
  verdict.delay_ms = faults_.ServiceDelayMs(options_.self, to);
  KIWI_RETURN_IF_ERROR(queue->Push(kind, std::move(payload), verdict));
  loop_.Wake();
  return Status::Ok();
}

size_t Transport::Impl::service_unsent(NodeId to, ServiceKind kind) const {
  const std::shared_ptr<SendQueue> queue = ServiceQueue(to, kind);
  if (queue == nullptr) return 0;
  return queue->unsent((kind & kServiceBulk) != 0 ? Lane::kLow : Lane::kHigh);
}

std::vector<PeerLinkStats> Transport::Impl::stats() const {
  std::vector<std::shared_ptr<Peer>> peers;
  {
    MutexLock lock(mu_);
    for (const auto& [id, peer] : peers_) peers.push_back(peer);
  }
  std::vector<PeerLinkStats> all;
  for (const auto& peer : peers) {
    PeerLinkStats& s = all.emplace_back();
    const PeerCounters& c = *peer->counters;
    s.id = peer->address.id;
    s.address = peer->address.host + ":" + std::to_string(peer->address.port);
    for (const QueueUse use : {QueueUse::kMessages, QueueUse::kRequests, QueueUse::kReplies}) {
      const std::shared_ptr<SendQueue> queue = peer->queue(use);
      if (queue == nullptr) continue;
      if (use == QueueUse::kMessages) s.connected = true;
      if (use == QueueUse::kRequests) s.service_connected = true;
      s.bytes_queued += queue->unsent(Lane::kHigh) + queue->unsent(Lane::kLow);
    }
    s.breaker = peer->breaker.load(std::memory_order_relaxed);
    s.rtt_us = c.rtt_us.load(std::memory_order_relaxed);
    s.last_contact_ms = c.last_contact_ms.load(std::memory_order_relaxed);
    s.connected_since_ms = c.connected_since_ms.load(std::memory_order_relaxed);
    s.bytes_sent = c.bytes_sent.load(std::memory_order_relaxed);
    s.bytes_received = c.bytes_received.load(std::memory_order_relaxed);
    s.messages_sent = c.messages_sent.load(std::memory_order_relaxed);
    s.messages_received = c.messages_received.load(std::memory_order_relaxed);
    s.messages_dropped = c.messages_dropped.load(std::memory_order_relaxed);
    s.services_sent = c.services_sent.load(std::memory_order_relaxed);
    s.services_received = c.services_received.load(std::memory_order_relaxed);
    s.reconnects = c.reconnects.load(std::memory_order_relaxed);
    for (size_t i = 0; i < kLinkErrors; ++i) {
      s.errors[i] = c.errors[i].load(std::memory_order_relaxed);
    }
  }
  return all;
}

// --- Transport ---

Transport::Transport(const TransportOptions& options, TransportHandler* handler)
    : impl_(std::make_unique<Impl>(options, handler)) {}
Transport::~Transport() = default;
Status Transport::Start() { return impl_->Start(); }
void Transport::Stop() { impl_->Stop(); }
int Transport::port() const { return impl_->port(); }
void Transport::SetGroup(uint64_t cluster_id, uint64_t generation) {
  impl_->SetGroup({cluster_id, generation});
}
void Transport::SetPeers(const std::vector<PeerAddress>& peers, NodeId last_id,
                         LogIndex membership) {
  impl_->SetPeers(peers, last_id, membership);
}
void Transport::Send(Message message) { impl_->Send(std::move(message)); }
Status Transport::SendService(NodeId to, ServiceKind kind, std::string payload) {
  return impl_->SendService(to, kind, std::move(payload));
}
size_t Transport::service_unsent(NodeId to, ServiceKind kind) const {
  return impl_->service_unsent(to, kind);
}
Calls& Transport::calls() { return impl_->calls(); }
std::vector<PeerLinkStats> Transport::stats() const { return impl_->stats(); }
std::array<uint64_t, kLinkErrors> Transport::refused() const { return impl_->refused(); }

// --- The loop's iterations and ticks ---

namespace {

// Maximum number of incoming messages per link that an injected fault may delay. Beyond it, Raft
// messages are dropped and a service stream breaks.
constexpr size_t kHeldMax = 65536;

}  // namespace

bool Transport::Impl::EndIteration() {
  if (restart_.exchange(false, std::memory_order_acq_rel)) {
    CloseAllLinks(Status(StatusCode::kAborted, "this node's cluster or generation changed"));
  }
  if (peers_changed_.exchange(false, std::memory_order_acq_rel)) ReconcilePeers();
  if (held_count_ > 0) ReleaseHeld();
  for (auto& [key, record] : links_) {
    record.link->ReleaseProbes();
    record.link->Pump();
  }
  calls_.Pump();
  ReportUnreachablePeers();
  // Have AfterOutput check for more frames to send, because OnDrained is not called when the socket
  // accepts all output at once.
  loop_.AfterOutput([this] { AfterOutput(); });
  return false;
}

void Transport::Impl::AfterOutput() {
  for (auto& [key, record] : links_) {
    if (record.link->WantsPump()) return loop_.Wake();
  }
  if (calls_.WantsPump()) loop_.Wake();
}

void Transport::Impl::Tick() {
  const int64_t now_ms = MonotonicMs();
  if (faults_seen_ != faults_.version()) {
    faults_seen_ = faults_.version();
    EnforcePartitions();
  }
  for (auto& [key, record] : links_) {
    record.link->Tick(now_ms);
    if (!security_.Permits(record.link->dialed(), record.link->encrypted())) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kAborted, "TLS between nodes was turned on or off"));
    }
  }
  for (const auto& peer : loop_peers_) {
    MaybeDial(peer, StreamKind::kMessages, now_ms);
    MaybeDial(peer, StreamKind::kService, now_ms);
  }
  calls_.Tick(now_ms);
}

void Transport::Impl::ReconcilePeers() {
  std::vector<std::shared_ptr<Peer>> wanted;
  {
    MutexLock lock(mu_);
    for (const auto& [id, peer] : peers_) wanted.push_back(peer);
  }
  for (const auto& peer : loop_peers_) {
    if (std::find(wanted.begin(), wanted.end(), peer) == wanted.end()) peer->gone = true;
  }
  loop_peers_ = std::move(wanted);
  for (auto& [key, record] : links_) {
    if (record.peer == nullptr) continue;
    if (record.peer->gone) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kAborted,
                                "the peer's address changed, or it was removed from the cluster"));
    } else if (record.link->established() &&
               !record.peer->Accepts(record.link->identity().disk_id)) {
      record.link->Close(
          LinkError::kReset,
          Status(StatusCode::kAborted, "the cluster has recorded a new log for the peer"));
    }
  }
  const int64_t now_ms = MonotonicMs();
  for (const auto& peer : loop_peers_) {
    MaybeDial(peer, StreamKind::kMessages, now_ms);
    MaybeDial(peer, StreamKind::kService, now_ms);
  }
}

void Transport::Impl::CloseAllLinks(const Status& reason) {
  for (auto& [key, record] : links_) record.link->Close(LinkError::kReset, reason);
  for (const auto& peer : loop_peers_) {
    for (Dial& dial : peer->dials) dial.next_ms = dial.backoff_ms = 0;
  }
}

void Transport::Impl::ReportUnreachablePeers() {
  for (const auto& peer : loop_peers_) {
    if (peer->unreachable.load(std::memory_order_relaxed) &&
        peer->unreachable.exchange(false, std::memory_order_acq_rel)) {
      handler_->OnUnreachable(peer->address.id);
    }
  }
  std::vector<NodeId> unknown;
  {
    MutexLock lock(mu_);
    if (unknown_.empty()) return;
    unknown.swap(unknown_);
  }
  for (const NodeId id : unknown) handler_->OnUnreachable(id);
}

// --- Injected faults ---

bool Transport::Impl::Cut(const Link& link) const {
  return link.stream() == StreamKind::kService && link.peer() != kNoNode &&
         faults_.Separated(options_.self, link.peer());
}

// Closes the links that an injected partition cuts. A service stream needs both directions, so even
// a one-way partition closes it.
void Transport::Impl::EnforcePartitions() {
  for (auto& [key, record] : links_) {
    if (record.link->established() && Cut(*record.link)) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kNetwork, "cut by an injected fault"));
    }
  }
  // Redial at once, in case a partition has ended.
  for (const auto& peer : loop_peers_) {
    for (Dial& dial : peer->dials) dial.next_ms = 0;
  }
}

void Transport::Impl::DelayOrDeliver(Link& link, Incoming&& incoming,
                                     const fault::LinkVerdict& verdict) {
  Record& record = RecordOf(link);
  if (!record.held.Wants(verdict)) return DeliverHeld(record, std::move(incoming));
  if (record.held.size() >= kHeldMax) {
    if (!incoming.is_message) {
      link.Close(LinkError::kReset,
                 Status(StatusCode::kBusy, "an injected fault delays too many messages"));
    }
    return;
  }
  record.held.Push(std::move(incoming), verdict);
  ++held_count_;
}

void Transport::Impl::ReleaseHeld() {
  for (auto& [key, record] : links_) {
    Incoming incoming;
    while (record.held.PopDue(loop_, &incoming)) {
      --held_count_;
      DeliverHeld(record, std::move(incoming));
    }
  }
}

void Transport::Impl::DeliverHeld(Record& record, Incoming&& incoming) {
  if (incoming.is_message) {
    handler_->OnMessage(std::move(incoming.message));
  } else {
    handler_->OnService(record.link->peer(), incoming.kind, std::move(incoming.payload));
  }
}

void Transport::Impl::OnLinkMessage(Link& link, Message&& message) {
  // Drop the message if the cluster has just replaced the sender's disk. The link to the old disk
  // stays open until the next loop iteration.
  const std::shared_ptr<Peer>& peer = RecordOf(link).peer;
  if (peer != nullptr && !peer->Accepts(link.identity().disk_id)) return;
  if (!faults_.active() && held_count_ == 0) {
    handler_->OnMessage(std::move(message));
    return;
  }
  const fault::LinkVerdict verdict =
      faults_.Evaluate(message.from, options_.self, MessageTypeName(message.type));
  if (verdict.drop) return;
  Incoming incoming;
  incoming.is_message = true;
  incoming.message = std::move(message);
  if (verdict.duplicate) DelayOrDeliver(link, Incoming(incoming), verdict);
  DelayOrDeliver(link, std::move(incoming), verdict);
}

void Transport::Impl::OnLinkService(Link& link, ServiceKind kind, std::string&& payload) {
  if (!faults_.active() && held_count_ == 0) {
    return handler_->OnService(link.peer(), kind, std::move(payload));
  }
  if (Cut(link)) {
    link.Close(LinkError::kReset, Status(StatusCode::kNetwork, "cut by an injected fault"));
    return;
  }
  fault::LinkVerdict verdict;
  verdict.delay_ms = faults_.ServiceDelayMs(link.peer(), options_.self);
  Incoming incoming;
  incoming.kind = kind;
  incoming.payload = std::move(payload);
  DelayOrDeliver(link, std::move(incoming), verdict);
}

std::shared_ptr<SendQueue> Transport::Impl::MakeQueue(StreamKind stream) {
  SendQueueOptions o;
  o.body = {options_.frame_bytes, options_.compress_min_bytes};
  if (stream == StreamKind::kMessages) {
    o.count_max[0] = options_.control_queue_count;
    o.bytes_max[1] = options_.data_queue_bytes;
  } else {
    o.window_for_high = true;
    o.bytes_max[0] = options_.command_queue_bytes;
    o.bytes_max[1] = options_.bulk_queue_bytes;
  }
  return std::make_shared<SendQueue>(o, &bodies_);
}

namespace {

// At most kRefusalLines refused connections are logged every kRefusalLogMs.
constexpr int64_t kRefusalLogMs = 10'000;
constexpr uint64_t kRefusalLines = 10;

const char* StreamName(StreamKind stream) {
  return stream == StreamKind::kMessages ? "messages" : "service";
}

LinkError ErrorOf(net::ConnectFailure failure) {
  switch (failure) {
    case net::ConnectFailure::kRefused:
      return LinkError::kRefused;
    case net::ConnectFailure::kTimeout:
      return LinkError::kTimeout;
    case net::ConnectFailure::kTls:
      return LinkError::kHandshake;
    default:
      return LinkError::kUnreachable;
  }
}

void Count(const std::shared_ptr<Peer>& peer, LinkError error) {
  if (peer == nullptr) return;
  peer->counters->errors[static_cast<size_t>(error)].fetch_add(1, std::memory_order_relaxed);
}

}  // namespace

// --- Dialling ---

void Transport::Impl::MaybeDial(const std::shared_ptr<Peer>& peer, StreamKind stream,
                                int64_t now_ms) {
  Dial& dial = peer->dial(stream);
  if (dial.link != nullptr || dial.connecting || now_ms < dial.next_ms) return;
  if (group().cluster_id == 0 || stopping_.load(std::memory_order_acquire)) return;
  if (faults_.Separated(options_.self, peer->address.id)) {
    Count(peer, LinkError::kTimeout);
    return DialFailed(*peer, stream, LinkError::kTimeout,
                      Status(StatusCode::kNetwork, "cut by an injected fault"));
  }
  dial.connecting = true;
  UpdateBreaker(*peer);
  const PeerAddress& address = peer->address;
  dial.elsewhere = address.other_port != 0 && dial.failures % 2 != 0;
  security_.Connect(dial.elsewhere ? address.other_host : address.host,
                    dial.elsewhere ? address.other_port : address.port, options_.connect_timeout_ms,
                    [this, peer, stream](const net::ConnectResult& result) {
                      OnConnected(peer, stream, result);
                    });
}

void Transport::Impl::OnConnected(const std::shared_ptr<Peer>& peer, StreamKind stream,
                                  const net::ConnectResult& result) {
  Dial& dial = peer->dial(stream);
  dial.connecting = false;
  const bool wanted = !peer->gone && !stopping_.load(std::memory_order_acquire);
  if (result.failure != net::ConnectFailure::kNone) {
    if (!wanted || result.failure == net::ConnectFailure::kAborted) return;
    Count(peer, ErrorOf(result.failure));
    return DialFailed(*peer, stream, ErrorOf(result.failure), result.status);
  }
  if (!wanted) {
    ::close(result.fd);
    return;
  }
  net::Connection* connection = net::AdoptDescriptor(loop_, result.fd, result.tls);
  if (connection == nullptr) {
    Count(peer, LinkError::kUnreachable);
    return DialFailed(*peer, stream, LinkError::kUnreachable,
                      Status(StatusCode::kNetwork, "cannot watch the socket for events"));
  }
  Record record;
  record.link = std::make_unique<Link>(this, options_, connection, stream, peer->address.id);
  record.link->SetCounters(peer->counters);
  record.peer = peer;
  dial.link = record.link.get();
  links_.emplace(dial.link, std::move(record));
}

void Transport::Impl::BackOff(Dial& dial) {
  dial.backoff_ms =
      std::clamp(2 * dial.backoff_ms, options_.backoff_min_ms, options_.backoff_max_ms);
  const int64_t wait =
      dial.failures >= options_.breaker_failures ? options_.backoff_max_ms : dial.backoff_ms;
  // Add 25 % jitter, so that nodes that lost their connections together do not retry in lockstep.
  const auto jitter = static_cast<int64_t>(random_.Below(static_cast<uint64_t>(wait / 2 + 1)));
  dial.next_ms = MonotonicMs() + wait - wait / 4 + jitter;
}

void Transport::Impl::DialFailed(Peer& peer, StreamKind stream, LinkError error,
                                 const Status& reason) {
  Dial& dial = peer.dial(stream);
  ++dial.failures;
  BackOff(dial);
  UpdateBreaker(peer);
  if (stream == StreamKind::kService) {
    handler_->OnServiceDialFailed(peer.address.id,
                                  error == LinkError::kRefused && peer.address.other_port == 0);
  }
  const std::string text(reason.message());
  if (dial.elsewhere || std::exchange(dial.last_error, text) == text) return;
  KIWI_LOG(kWarn,
           "cannot connect to another node, trying again peer={} address={}:{} stream={} error={} "
           "reason=\"{}\"",
           peer.address.id, peer.address.host, peer.address.port, StreamName(stream),
           LinkErrorName(error), text);
}

void Transport::Impl::DialBroke(Peer& peer, StreamKind stream, LinkError error,
                                const Status& reason) {
  Dial& dial = peer.dial(stream);
  const int64_t now_ms = MonotonicMs();
  // Reset the backoff only if the connection stayed up for a while, so that a flapping peer is
  // redialled slowly.
  if (now_ms - dial.connected_since_ms > options_.backoff_max_ms) dial.backoff_ms = 0;
  BackOff(dial);
  KIWI_LOG(kWarn, "lost the connection to another node peer={} stream={} error={} reason=\"{}\"",
           peer.address.id, StreamName(stream), LinkErrorName(error), reason.message());
}

void Transport::Impl::UpdateBreaker(Peer& peer) {
  BreakerState state = BreakerState::kClosed;
  for (const Dial& dial : peer.dials) {
    if (dial.failures < options_.breaker_failures) continue;
    const bool probing = dial.connecting || dial.link != nullptr;
    if (!probing) {
      state = BreakerState::kOpen;
    } else if (state == BreakerState::kClosed) {
      state = BreakerState::kHalfOpen;
    }
  }
  peer.breaker.store(state, std::memory_order_relaxed);
}

// --- Accepting ---

// Evicts an unidentified link, so that unauthenticated connections cannot lock members out.
bool Transport::Impl::EvictOne() {
  std::vector<Link*> links;
  for (auto& [key, record] : links_) {
    Link& link = *record.link;
    if (link.dialed() || link.evicted() || link.established()) continue;
    links.push_back(&link);
  }
  if (links.empty()) return false;
  std::ranges::sort(links, {}, &Link::born_ms);
  std::vector<Evictable> evictable(links.size());
  std::ranges::transform(links, evictable.begin(), &Link::AsEvictable);
  links[ChooseEvicted(evictable)]->Evict(
      Status(StatusCode::kBusy, "closed in favour of a newer connection: too many are open"));
  return true;
}

void Transport::Impl::OnAccept(int fd) {
  security_.Accept(
      fd, [this, from = net::PeerEndpoint(fd).text](const Result<net::Socket>& socket) {
        if (socket.ok()) return AddAccepted(*socket);
        Refused(LinkError::kHandshake,
                fmt::format("raft connection refused from={} error={} reason=\"{}\"", from,
                            LinkErrorName(LinkError::kHandshake), socket.status().message()));
      });
}

void Transport::Impl::AddAccepted(const net::Socket& socket) {
  if ((accepted_count_ >= options_.incoming_max && !EvictOne()) ||
      stopping_.load(std::memory_order_acquire)) {
    ::close(socket.fd);
    Refused(LinkError::kUnreachable, "raft connection refused: " + std::to_string(accepted_count_) +
                                         " are open, which is the limit");
    return;
  }
  net::Connection* connection = net::AdoptDescriptor(loop_, socket.fd, socket.tls);
  if (connection == nullptr) return;
  Record record;
  record.link = std::make_unique<Link>(this, options_, connection, &logins_);
  const Link* key = record.link.get();
  links_.emplace(key, std::move(record));
  ++accepted_count_;
}

std::array<uint64_t, kLinkErrors> Transport::Impl::refused() const {
  std::array<uint64_t, kLinkErrors> counts{};
  for (size_t i = 0; i < kLinkErrors; ++i) counts[i] = refused_[i].load(std::memory_order_relaxed);
  return counts;
}

void Transport::Impl::Refused(LinkError error, const std::string& line) {
  refused_[static_cast<size_t>(error)].fetch_add(1, std::memory_order_relaxed);
  const int64_t now_ms = MonotonicMs();
  if (now_ms - refusals_since_ms_ >= kRefusalLogMs) {
    if (refusals_hidden_ > 0) {
      KIWI_LOG(kWarn, "refused more Raft connections count={}", refusals_hidden_);
    }
    refusals_since_ms_ = now_ms;
    refusals_shown_ = refusals_hidden_ = 0;
  }
  if (++refusals_shown_ > kRefusalLines) {
    ++refusals_hidden_;
  } else {
    KIWI_LOG(kWarn, "{}", line);
  }
}

// --- Established links ---

void Transport::Impl::OnEstablished(Link& link) {
  Record& record = RecordOf(link);
  if (link.stream() == StreamKind::kCalls) {
    calls_.Adopt(std::move(record.link));
    return OnLinkGone(link);
  }
  if (link.dialed()) {
    EstablishDialed(record);
  } else {
    EstablishAccepted(record);
  }
}

void Transport::Impl::EstablishDialed(Record& record) {
  Link& link = *record.link;
  Peer& peer = *record.peer;
  Dial& dial = peer.dial(link.stream());
  dial.failures = 0;
  dial.connected_since_ms = MonotonicMs();
  dial.last_error.clear();
  UpdateBreaker(peer);
  if (std::exchange(dial.was_connected, true)) {
    peer.counters->reconnects.fetch_add(1, std::memory_order_relaxed);
  }
  const bool messages = link.stream() == StreamKind::kMessages;
  if (messages) {
    peer.counters->connected_since_ms.store(dial.connected_since_ms, std::memory_order_relaxed);
  }
  link.SetQueue(MakeQueue(link.stream()));
  peer.SetQueue(messages ? QueueUse::kMessages : QueueUse::kRequests, link.queue());
  KIWI_LOG(kInfo, "connected to another node peer={} address={}:{} stream={}", peer.address.id,
           peer.address.host, peer.address.port, StreamName(link.stream()));
  if (!messages) handler_->OnServiceUp(peer.address.id);
}

void Transport::Impl::EstablishAccepted(Record& record) {
  Link& link = *record.link;
  const AcceptedKey key{link.peer(), link.stream()};
  if (const auto old = accepted_.find(key); old != accepted_.end()) {
    old->second->Close(LinkError::kReset,
                       Status(StatusCode::kNetwork, "replaced by a newer connection"));
  }
  accepted_[key] = &link;
  record.peer = FindPeer(link.peer());
  if (record.peer == nullptr) {  // The peer was removed during the handshake.
    return link.Close(LinkError::kReset,
                      Status(StatusCode::kAborted, "the peer was removed from the cluster"));
  }
  link.SetCounters(record.peer->counters);
  // The peer is evidently up, so end the backoff of our own dials.
  for (Dial& dial : record.peer->dials) dial.next_ms = 0;
  if (link.stream() != StreamKind::kService) return;
  link.SetQueue(MakeQueue(StreamKind::kService));
  record.peer->SetQueue(QueueUse::kReplies, link.queue());
}

// --- Broken links ---

void Transport::Impl::OnLinkDown(Link& link, LinkError error, const Status& reason) {
  Record& record = RecordOf(link);
  held_count_ -= record.held.size();
  record.held.Clear();
  Count(record.peer, error);
  if (link.dialed()) {
    DownDialed(record, error, reason);
  } else {
    DownAccepted(record, error, reason);
  }
}

void Transport::Impl::DownDialed(Record& record, LinkError error, const Status& reason) {
  Link& link = *record.link;
  Peer& peer = *record.peer;
  peer.dial(link.stream()).link = nullptr;
  if (link.told() == Refusal::kNoMember) handler_->OnToldRemoved(peer.address.id);
  if (!link.was_established()) return DialFailed(peer, link.stream(), error, reason);
  DialBroke(peer, link.stream(), error, reason);
  if (link.stream() == StreamKind::kMessages) {
    peer.DropQueue(QueueUse::kMessages, link.queue());
    handler_->OnUnreachable(peer.address.id);
  } else {
    peer.DropQueue(QueueUse::kRequests, link.queue());
    handler_->OnServiceDown(peer.address.id, ServiceEnd::kOurs);
  }
}

void Transport::Impl::DownAccepted(Record& record, LinkError error, const Status& reason) {
  Link& link = *record.link;
  // Ignore a link stalled by an injected partition: in a real partition, the connection would never
  // have arrived.
  if (link.stalled()) return;
  if (!link.was_established()) {
    Refused(error, "raft connection refused from=" + link.address() + " node=" +
                       std::to_string(link.peer()) + " error=" + std::string(LinkErrorName(error)) +
                       " reason=\"" + std::string(reason.message()) + "\"");
    return;
  }
  const AcceptedKey key{link.peer(), link.stream()};
  if (const auto it = accepted_.find(key); it != accepted_.end() && it->second == &link) {
    accepted_.erase(it);
  }
  if (error == LinkError::kCorrupt) {
    KIWI_LOG(kError,
             "another node sent damaged data, connecting again peer={} address={} stream={} "
             "reason=\"{}\"",
             link.peer(), link.address(), StreamName(link.stream()), reason.message());
  }
  // Calling OnUnreachable is safe here: as that callback promises, every message received on the
  // peer's stream has already been delivered.
  if (link.stream() == StreamKind::kMessages) return handler_->OnUnreachable(link.peer());
  if (record.peer != nullptr) {
    record.peer->DropQueue(QueueUse::kReplies, link.queue());
    handler_->OnServiceDown(link.peer(), ServiceEnd::kTheirs);
  }
}

void Transport::Impl::OnLinkGone(Link& link) {
  if (!link.dialed()) --accepted_count_;
  links_.erase(&link);
}

// --- Admission of peers, who have proven that they know the secret ---

namespace {

Status Deny(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

std::string Named(NodeId id) { return "node " + std::to_string(id); }

}  // namespace

PeerIdentity Transport::Impl::Introduce(const Link& link) {
  if (link.stream() == StreamKind::kCalls) return {.id = CallHub::kNonMember};
  const Group own = group();
  const std::shared_ptr<Peer> peer = FindPeer(link.peer());
  return {.cluster_id = own.cluster_id,
          .generation = own.generation,
          .id = options_.self,
          .disk_id = options_.disk_id,
          .knows = peer != nullptr ? peer->disk_id.load(std::memory_order_acquire) : 0,
          .membership = membership_.load(std::memory_order_acquire),
          .host = options_.announced_host,
          .port = options_.announced_port};
}

Status Transport::Impl::OnIntroduced(Link& link, const PeerIdentity& peer) {
  if (link.stream() == StreamKind::kCalls) return {};
  const Group own = group();
  if (own.cluster_id == 0) return Deny("this node belongs to no cluster yet");
  if (peer.cluster_id != own.cluster_id) return Deny("this node belongs to another cluster");
  if (peer.generation != own.generation) {
    return Deny(Named(options_.self) + " is of generation " + std::to_string(own.generation) +
                ", but " + Named(peer.id) + " is of generation " + std::to_string(peer.generation));
  }
  if (peer.id == options_.self) return Deny(Named(peer.id) + " is this node itself");
  if (link.wanted() == kNoNode) return Deny("a member must say which node it wants to reach");
  return CheckMember(link, peer);
}

// Refuses `peer` if a node with the same disk id is already connected from another address, because
// one of them must be a copy. A member that has only moved is accepted once its old links are down.
Status Transport::Impl::CheckNotCopy(const PeerIdentity& peer) const {
  for (const auto& [link, record] : links_) {
    const PeerIdentity& running = link->identity();
    if (!link->established() || running.id != peer.id || running.disk_id != peer.disk_id) continue;
    if (running.host == peer.host && running.port == peer.port) continue;
    return Deny(Named(peer.id) + " is still running at " + running.host + ":" +
                std::to_string(running.port) + ", so the node at " + peer.host + ":" +
                std::to_string(peer.port) + " has a copy of its data directory");
  }
  return {};
}

Status Transport::Impl::CheckMember(Link& link, const PeerIdentity& peer) {
  KIWI_RETURN_IF_ERROR(CheckNotCopy(peer));
  handler_->OnPeerIdentity(peer);
  // The peer expects this node to have a different disk id, so the two nodes' data come from
  // different histories of the cluster. Neither node can tell which history is current, so refuse
  // the peer without telling it that it was removed.
  if (peer.knows != 0 && peer.knows != options_.disk_id) {
    return Deny(Named(peer.id) + " expects another log of node " + std::to_string(options_.self));
  }
  const std::shared_ptr<Peer> known = FindPeer(peer.id);
  if (known == nullptr && peer.id <= last_id_.load(std::memory_order_acquire)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny(Named(peer.id) + " was removed from this cluster");
  }
  if (known == nullptr) return Deny(Named(peer.id) + " is not a member known to this node");
  if (!known->Accepts(peer.disk_id)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny("the cluster expects another log of " + Named(peer.id));
  }
  return {};
}

}  // namespace kiwi::raft
