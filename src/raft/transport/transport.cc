#include "raft/transport/transport.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/clock.h"
#include "base/fields.h"
#include "base/log.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "net/connector.h"
#include "net/listener.h"
#include "net/loop.h"
#include "raft/transport/call_hub.h"
#include "raft/transport/link.h"
#include "raft/transport/link_set.h"
#include "raft/transport/send_queue.h"

namespace kiwi::raft {

// State of the attempts to open one connection to a peer.
struct Dial {
  StreamKind stream = StreamKind::kMessages;
  std::weak_ptr<LinkSet::LinkRecord> record;  // Expires once the connection is gone.
  bool connecting = false;
  int64_t began_ms = 0;                     // Identifies the latest attempt.
  std::string hint;                         // The peer's AddressHint::ip at that time.
  bool elsewhere = false;                   // using PeerAddress::other_host
  int64_t next_ms = 0;                      // earliest time of the next attempt
  std::optional<runtime::Backoff> backoff;  // empty until the first attempt
  int failures = 0;                         // consecutive
  std::optional<int64_t> connected_ms;      // when an attempt last succeeded
  std::string last_error;                   // last logged error, so that repeats are not logged
};

// Base class, so that these members exist before the LinkSet that refers to them.
class TransportState {
 protected:
  TransportState(const TransportOptions& options, TransportHandler* handler);

  const TransportOptions options_;
  TransportHandler* const handler_;
  fault::LinkFaults no_faults_;
  fault::LinkFaults& faults_;
  net::Loop own_loop_;
  net::Resolver resolver_;  // Posts to the loop, so it must be destroyed first.
  LinkSecurity security_;
  LinkContext shared_{options_, handler_, faults_, security_};
};

// Holds the table of peers, which all threads use, and the links of the transport's loop.
class Transport::Impl final : private TransportState, public LinkSet {
 public:
  struct Group {
    uint64_t cluster_id = 0;
    uint64_t generation = 0;
    bool operator==(const Group&) const = default;
  };

  Impl(const TransportOptions& options, TransportHandler* handler);
  ~Impl() override;

  // These implement the methods of Transport with the same names.
  void SetDataLoop(net::Loop* loop) { data_.emplace(&shared_, loop); }
  Status Start();
  void Stop();
  int port() const;
  void SetGroup(Group group);
  void SetPeers(const std::vector<PeerAddress>& peers, NodeId last_id, LogIndex membership);
  void Send(const Message& message);
  Status SendService(NodeId to, ServiceKind kind, std::string payload);
  size_t service_unsent(NodeId to, ServiceKind kind) const;
  void FlushData();
  Calls& calls() { return calls_; }
  std::vector<PeerLinkStats> stats() const;
  std::array<uint64_t, kLinkErrors> refused() const;

 private:
  using AcceptedKey = std::pair<NodeId, StreamKind>;

  // --- any thread ---
  Group group() const;
  std::shared_ptr<Peer> FindPeer(NodeId id) const;
  std::shared_ptr<SendQueue> ServiceQueue(NodeId to, ServiceKind kind) const;
  void UnknownPeer(NodeId id);
  void WakeFor(bool data) { data ? data_->Wake() : own_loop_.Wake(); }
  void ReviewLinks();

  // --- the loop's thread: iterations and ticks ---
  bool EndIteration();
  void ReconcilePeers();
  void ReportUnreachablePeers();

  // --- the loop's thread: admission of peers ---
  PeerIdentity Introduce(const Link& link) override;
  // Adds as many hints for connected members as fit into the handshake.
  PeerIdentity WithHints(PeerIdentity own) const;
  Status OnIntroduced(Link& link, const PeerIdentity& peer) override;
  Status CheckNotCopy(const PeerIdentity& peer) const;
  Status CheckMember(Link& link, const PeerIdentity& peer);

  // --- the loop's thread: dialling and accepting ---
  void OnAccept(int fd);
  void AddAccepted(const net::Socket& socket);
  std::shared_ptr<LinkRecord> Add(std::unique_ptr<Link> link, std::shared_ptr<Peer> peer);
  bool EvictOne();
  // Returns null if the peer has left the table.
  Dial* FindDial(const std::shared_ptr<Peer>& peer, StreamKind stream);
  void MaybeDial(const std::shared_ptr<Peer>& peer, Dial& dial, int64_t now_ms);
  void OnConnected(const std::shared_ptr<Peer>& peer, StreamKind stream, int64_t began_ms,
                   const net::ConnectResult& result);
  void DialFailed(const std::shared_ptr<Peer>& peer, Dial& dial, LinkError error,
                  const Status& reason, Refusal told = Refusal::kOther);
  void BackOff(Dial& dial);
  void RedialNow(const std::shared_ptr<Peer>& peer);
  void UpdateBreaker(const std::shared_ptr<Peer>& peer);
  void OnEstablished(Link& link) override;
  void EstablishDialed(LinkRecord& record);
  void EstablishAccepted(LinkRecord& record);
  void OnDown(LinkRecord& record, LinkError error, const Status& reason) override;
  void DownDialed(LinkRecord& record, LinkError error, const Status& reason);
  void DownAccepted(LinkRecord& record, LinkError error, const Status& reason);
  void OnLinkGone(Link& link) override;
  void Refused(LinkError error, bool ordinary, const std::string& line);

  std::atomic<LogIndex> membership_{0};     // from SetPeers
  std::atomic<NodeId> last_id_{kNoNode};    // from SetPeers
  std::atomic<bool> peers_changed_{false};  // the table of peers changed
  bool started_ = false;
  bool stopped_ = false;

  mutable Mutex mu_;
  Group group_ KIWI_GUARDED_BY(mu_);
  std::map<NodeId, std::shared_ptr<Peer>> peers_ KIWI_GUARDED_BY(mu_);
  // Message destinations that are not in the peer table. The loop reports them to OnUnreachable.
  std::vector<NodeId> unknown_ KIWI_GUARDED_BY(mu_);
  std::optional<DataLinks> data_;  // Set before the first peer connects.

  // --- the loop's thread ---
  Random random_;
  LoginThrottle logins_;
  std::map<AcceptedKey, Link*> accepted_;  // established links only
  size_t accepted_count_ = 0;              // all accepted links, established or not
  std::map<std::shared_ptr<Peer>, std::vector<Dial>> dials_;  // for each peer in the table
  uint64_t redialed_for_faults_ = 0;
  uint64_t redialed_for_group_ = 0;
  int64_t next_tick_ms_ = 0;
  std::array<std::atomic<uint64_t>, kLinkErrors> refused_{};
  int64_t refusals_since_ms_ = 0;
  uint64_t refusals_shown_ = 0;
  uint64_t refusals_hidden_ = 0;

  CallHub calls_{options_, &faults_, &own_loop_, &security_};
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
                                              "diverged",
                                              "commit",
                                              "receipt"};
constexpr size_t kUnknownMax = 64;
// Once all peers are connected, the loop wakes only for traffic and pings, and ticks then.
constexpr int64_t kTickMs = 50;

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

TransportState::TransportState(const TransportOptions& options, TransportHandler* handler)
    : options_(Sanitized(options)),
      handler_(handler),
      faults_(options.faults != nullptr ? *options.faults : no_faults_),
      own_loop_(LoopFor(options_)),
      security_(options_, &own_loop_, &resolver_) {}

Transport::Impl::Impl(const TransportOptions& options, TransportHandler* handler)
    : TransportState(options, handler), LinkSet(&shared_, &own_loop_), random_(EntropySeed()) {
  own_loop_.SetEndOfIteration([this] { return EndIteration(); });
  own_loop_.AddTimer(options_.ping_interval_ms / 2, [] {});
}

Transport::Impl::~Impl() { Stop(); }

Status Transport::Impl::Start() {
  KIWI_CHECK(!started_ && !stopped_, "a transport is started once");
  if (!data_) SetDataLoop(&own_loop_);
  if (!options_.bind.empty()) {
    net::ListenerOptions listen;
    listen.bind = {options_.bind};
    listen.port = options_.port == 0 ? net::ListenerOptions::kAnyPort : options_.port;
    listener_ = std::make_unique<net::Listener>(
        &own_loop_, listen, [this](int fd) { OnAccept(fd); },
        [this] { return security_.has_room(); });
    KIWI_RETURN_IF_ERROR(listener_->Start());
  }
  own_loop_.WakeAt(SystemClock().MonotonicNs());  // Opens the timer while descriptors are free.
  KIWI_RETURN_IF_ERROR(own_loop_.Start());
  started_ = true;
  return Status::Ok();
}

void Transport::Impl::Stop() {
  if (std::exchange(stopped_, true)) return;
  shared_.stopping.store(true);
  if (data_) data_->Stop();
  if (listener_ != nullptr) listener_->Close();
  calls_.StopTaking();
  security_.Stop();
  own_loop_.Stop();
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
    shared_.group_version.fetch_add(1);
  }
  ReviewLinks();
}

void Transport::Impl::ReviewLinks() {
  Review();
  if (data_) data_->Review();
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
    for (const auto& [id, peer] : peers_) {
      if (!table.contains(id) || table[id] != peer) peer->gone.store(true);
    }
    peers_ = std::move(table);
    last_id_.store(last_id, std::memory_order_release);
    membership_.store(membership, std::memory_order_release);
  }
  peers_changed_.store(true, std::memory_order_release);
  ReviewLinks();
}

std::shared_ptr<Peer> Transport::Impl::FindPeer(NodeId id) const {
  MutexLock lock(mu_);
  const auto it = peers_.find(id);
  return it != peers_.end() ? it->second : nullptr;
}

void Transport::Impl::UnknownPeer(NodeId id) {
  {
    MutexLock lock(mu_);
    if (unknown_.size() < kUnknownMax && std::ranges::count(unknown_, id) == 0)
      unknown_.push_back(id);
  }
  own_loop_.Wake();
}

void Transport::Impl::Send(const Message& message) {
  const NodeId to = message.to;
  if (to == options_.self || to == kNoNode) return;
  const std::shared_ptr<Peer> peer = FindPeer(to);
  if (peer == nullptr) return UnknownPeer(to);
  // A leader that cannot replicate must not keep its followers from electing another one.
  if (message.type == MessageType::kHeartbeat && peer->queue(QueueUse::kMessages) != nullptr &&
      MonotonicMs() -
              std::max(peer->data_alive_ms.load(), peer->counters->connected_since_ms.load()) >
          options_.link_timeout_ms) {
    peer->counters->messages_dropped.fetch_add(1, std::memory_order_relaxed);
    return;
  }
  const bool data = UsesDataLink(message.type) ||
                    (UsesEitherLink(message.type) && peer->queue(QueueUse::kData) != nullptr);
  const fault::LinkVerdict verdict = faults_.Evaluate(options_.self, to);
  const std::shared_ptr<SendQueue> queue =
      peer->queue(data ? QueueUse::kData : QueueUse::kMessages);
  // Drop the message without OnUnreachable, to simulate a loss that the sender does not notice.
  if (verdict.drop && queue != nullptr) return;
  Status status;
  if (queue == nullptr) {
    status = Status(StatusCode::kNetwork, "not connected");
  } else {
    if (verdict.duplicate) status = queue->Push(message, verdict);
    if (status.ok()) status = queue->Push(message, verdict);
  }
  if (status.ok()) return WakeFor(data);
  peer->counters->messages_dropped.fetch_add(1, std::memory_order_relaxed);
  (data ? peer->data_dropped : peer->unreachable).store(true, std::memory_order_release);
  own_loop_.Wake();
}

std::shared_ptr<SendQueue> Transport::Impl::ServiceQueue(NodeId to, ServiceKind kind) const {
  const std::shared_ptr<Peer> peer = FindPeer(to);
  if (peer == nullptr) return nullptr;
  if ((kind & kServiceData) != 0) return peer->queue(QueueUse::kData);
  return peer->queue((kind & kServiceReply) != 0 ? QueueUse::kReplies : QueueUse::kRequests);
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
  const fault::LinkVerdict verdict = faults_.EvaluateService(options_.self, to);
  KIWI_RETURN_IF_ERROR(queue->Push(kind, std::move(payload), verdict));
  WakeFor((kind & kServiceData) != 0);
  return Status::Ok();
}

void Transport::Impl::FlushData() {
  if (data_ && data_->loop().InLoopThread()) data_->Flush();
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
    for (const QueueUse use : kQueueUses) {
      if (const std::shared_ptr<SendQueue> queue = peer->queue(use))
        s.bytes_queued += queue->unsent(Lane::kHigh) + queue->unsent(Lane::kLow);
    }
    s.connected = peer->queue(QueueUse::kMessages) && peer->queue(QueueUse::kData);
    s.service_connected = peer->queue(QueueUse::kRequests) != nullptr;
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
void Transport::SetDataLoop(net::Loop* loop) { impl_->SetDataLoop(loop); }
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
void Transport::Send(const Message& message) { impl_->Send(message); }
Status Transport::SendService(NodeId to, ServiceKind kind, std::string payload) {
  return impl_->SendService(to, kind, std::move(payload));
}
size_t Transport::service_unsent(NodeId to, ServiceKind kind) const {
  return impl_->service_unsent(to, kind);
}
void Transport::FlushData() { impl_->FlushData(); }
Calls& Transport::calls() { return impl_->calls(); }
std::vector<PeerLinkStats> Transport::stats() const { return impl_->stats(); }
PeerLinkStats Transport::StatsOf(NodeId id) const {
  const std::vector<PeerLinkStats> all = stats();
  const auto found = std::ranges::find(all, id, &PeerLinkStats::id);
  return found != all.end() ? *found : PeerLinkStats();
}
std::array<uint64_t, kLinkErrors> Transport::refused() const { return impl_->refused(); }

// --- The loop's iterations ---

bool Transport::Impl::EndIteration() {
  if (peers_changed_.exchange(false, std::memory_order_acq_rel)) ReconcilePeers();
  CloseStaleIfDue();
  // A partition may have ended, or a peer may accept the new group.
  const uint64_t faults = faults_.version();
  const uint64_t group = shared_.group_version.load();
  const bool redials = faults != redialed_for_faults_ || group != redialed_for_group_;
  redialed_for_faults_ = faults;
  redialed_for_group_ = group;
  const int64_t now_ms = MonotonicMs();
  if (now_ms >= next_tick_ms_) {
    next_tick_ms_ = now_ms + kTickMs;
    Tick();
    calls_.Tick(now_ms);
  }
  bool awaits_tick = calls_.has_channels() || faults_.active();
  for (auto& [peer, dials] : dials_) {
    if (redials) RedialNow(peer);
    for (Dial& dial : dials) {
      MaybeDial(peer, dial, now_ms);
      awaits_tick = awaits_tick || dial.record.expired();
    }
  }
  if (awaits_tick) own_loop_.WakeAt(next_tick_ms_ * kNsPerMs);
  ReleaseHeld();
  Pump();
  calls_.Pump();
  ReportUnreachablePeers();
  // Check for more frames to send, because OnDrained is not called when the socket accepts all
  // output at once.
  own_loop_.AfterOutput([this] {
    if (WantsPump() || calls_.WantsPump()) own_loop_.Wake();
  });
  return false;
}

void Transport::Impl::ReconcilePeers() {
  std::erase_if(dials_, [](const auto& entry) { return entry.first->gone.load(); });
  MutexLock lock(mu_);
  for (const auto& [id, peer] : peers_) {
    std::vector<Dial>& dials = dials_[peer];
    if (!dials.empty()) continue;
    dials.emplace_back().stream = StreamKind::kMessages;
    dials.emplace_back().stream = StreamKind::kService;
    if (options_.self < id) dials.emplace_back().stream = StreamKind::kData;
  }
}

void Transport::Impl::ReportUnreachablePeers() {
  const auto take = [](std::atomic<bool>& flag) {
    return flag.load(std::memory_order_relaxed) && flag.exchange(false, std::memory_order_acq_rel);
  };
  for (const auto& [peer, dials] : dials_) {
    if (take(peer->unreachable)) handler_->OnUnreachable(peer->address.id);
    if (take(peer->data_dropped)) handler_->OnDataDropped(peer->address.id);
  }
  std::vector<NodeId> unknown;
  {
    MutexLock lock(mu_);
    if (unknown_.empty()) return;
    unknown.swap(unknown_);
  }
  for (const NodeId id : unknown) handler_->OnUnreachable(id);
}

namespace {

// At most kRefusalLines refused connections are logged every kRefusalLogMs.
constexpr int64_t kRefusalLogMs = 10'000;
constexpr uint64_t kRefusalLines = 10;

const char* StreamName(StreamKind stream) {
  if (stream == StreamKind::kData) return "data";
  return stream == StreamKind::kMessages ? "messages" : "service";
}

// Returns true if a connection has failed because the two sides disagree, and not merely because
// one of them is absent, stops, or has yet to learn of the other.
bool IsDisagreement(LinkError error, const Status& reason, Refusal refusal = Refusal::kOther) {
  return (error == LinkError::kHandshake || error == LinkError::kCorrupt) &&
         reason.code() != StatusCode::kNetwork && refusal != Refusal::kNotYet;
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

}  // namespace

// --- Dialling ---

Dial* Transport::Impl::FindDial(const std::shared_ptr<Peer>& peer, StreamKind stream) {
  const auto found = dials_.find(peer);
  if (found == dials_.end()) return nullptr;
  return &*std::ranges::find(found->second, stream, &Dial::stream);
}

void Transport::Impl::MaybeDial(const std::shared_ptr<Peer>& peer, Dial& dial, int64_t now_ms) {
  if (!dial.record.expired()) return;
  const PeerAddress& address = peer->address;
  // A new hint ends the backoff, and replaces an attempt that hangs at the old address.
  const AddressHints::Entry* const hint = security_.hints().Find({address.host, address.port});
  const bool moved =
      hint != nullptr && hint->ip != dial.hint && now_ms - dial.began_ms > net::kFallbackDelayMs;
  if (!moved && (dial.connecting || now_ms < dial.next_ms)) return;
  dial.hint = hint != nullptr ? hint->ip : std::string();
  if (group().cluster_id == 0 || shared_.stopping.load()) return;
  if (faults_.Separated(options_.self, peer->address.id)) {
    peer->Count(LinkError::kTimeout);
    return DialFailed(peer, dial, LinkError::kTimeout, CutByFault());
  }
  dial.connecting = true;
  dial.began_ms = now_ms;
  UpdateBreaker(peer);
  dial.elsewhere = address.other_port != 0 && dial.failures % 2 != 0;
  security_.Connect(dial.elsewhere ? address.other_host : address.host,
                    dial.elsewhere ? address.other_port : address.port, options_.connect_timeout_ms,
                    [this, peer, now_ms, stream = dial.stream](const net::ConnectResult& result) {
                      OnConnected(peer, stream, now_ms, result);
                    });
}

void Transport::Impl::OnConnected(const std::shared_ptr<Peer>& peer, StreamKind stream,
                                  int64_t began_ms, const net::ConnectResult& result) {
  Dial* const dial = FindDial(peer, stream);
  if (dial == nullptr || dial->began_ms != began_ms || shared_.stopping.load()) {
    if (result.failure == net::ConnectFailure::kNone) ::close(result.fd);
    return;
  }
  dial->connecting = false;
  if (result.failure == net::ConnectFailure::kAborted) return;
  if (result.failure != net::ConnectFailure::kNone) {
    peer->Count(ErrorOf(result.failure));
    return DialFailed(peer, *dial, ErrorOf(result.failure), result.status);
  }
  net::Connection* connection = net::AdoptDescriptor(own_loop_, result.fd, result.tls);
  if (connection == nullptr) {
    peer->Count(LinkError::kUnreachable);
    return DialFailed(peer, *dial, LinkError::kUnreachable,
                      Status(StatusCode::kNetwork, "cannot watch the socket for events"));
  }
  auto link = std::make_unique<Link>(this, options_, connection, stream, peer->address.id);
  link->SetCounters(peer->counters);
  dial->record = Add(std::move(link), peer);
}

std::shared_ptr<LinkSet::LinkRecord> Transport::Impl::Add(std::unique_ptr<Link> link,
                                                          std::shared_ptr<Peer> peer) {
  auto record = std::make_shared<LinkRecord>();
  record->link = std::move(link);
  record->peer = std::move(peer);
  record->group_version = shared_.group_version.load();
  links_.emplace(record->link.get(), record);
  return record;
}

void Transport::Impl::BackOff(Dial& dial) {
  if (!dial.backoff)
    dial.backoff.emplace(options_.backoff_min_ms * 1ms, options_.backoff_max_ms * 1ms);
  int64_t wait = dial.backoff->NextMs();
  if (dial.failures >= options_.breaker_failures) wait = options_.backoff_max_ms;
  // Add 25 % jitter, so that nodes that lost their connections together do not retry in lockstep.
  const auto jitter = static_cast<int64_t>(random_.Below(static_cast<uint64_t>(wait / 2 + 1)));
  dial.next_ms = MonotonicMs() + wait - wait / 4 + jitter;
}

void Transport::Impl::RedialNow(const std::shared_ptr<Peer>& peer) {
  if (const auto found = dials_.find(peer); found != dials_.end()) {
    for (Dial& dial : found->second) {
      dial.next_ms = 0;
      // The attempt may have tried the hint while the peer restarted, so treat the hint as new.
      if (dial.connecting) dial.hint.clear();
    }
  }
}

void Transport::Impl::DialFailed(const std::shared_ptr<Peer>& peer, Dial& dial, LinkError error,
                                 const Status& reason, Refusal told) {
  const PeerAddress& address = peer->address;
  dial.record.reset();
  ++dial.failures;
  BackOff(dial);
  UpdateBreaker(peer);
  if (dial.stream == StreamKind::kService) {
    handler_->OnServiceDialFailed(address.id,
                                  error == LinkError::kRefused && address.other_port == 0);
  }
  const std::string text(reason.message());
  if (dial.elsewhere || std::exchange(dial.last_error, text) == text) return;
  LogLinkFailure(
      !IsDisagreement(error, reason, told),
      "cannot connect to another node, trying again peer={} address={}:{} stream={} error={} "
      "reason=\"{}\"",
      address.id, address.host, address.port, StreamName(dial.stream), LinkErrorName(error), text);
}

void Transport::Impl::UpdateBreaker(const std::shared_ptr<Peer>& peer) {
  BreakerState state = BreakerState::kClosed;
  for (const Dial& dial : dials_.at(peer)) {
    if (dial.failures < options_.breaker_failures) continue;
    const bool probing = dial.connecting || !dial.record.expired();
    if (!probing) {
      state = BreakerState::kOpen;
    } else if (state == BreakerState::kClosed) {
      state = BreakerState::kHalfOpen;
    }
  }
  peer->breaker.store(state, std::memory_order_relaxed);
}

// --- Accepting ---

// Evicts an unidentified link, so that unauthenticated connections cannot lock members out.
bool Transport::Impl::EvictOne() {
  std::vector<Link*> links;
  for (auto& [key, record] : links_) {
    Link& link = *record->link;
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
        Refused(LinkError::kHandshake, !IsDisagreement(LinkError::kHandshake, socket.status()),
                fmt::format("raft connection refused from={} error={} reason=\"{}\"", from,
                            LinkErrorName(LinkError::kHandshake), socket.status().message()));
      });
}

void Transport::Impl::AddAccepted(const net::Socket& socket) {
  if (shared_.stopping.load()) {
    ::close(socket.fd);
    return;
  }
  if (accepted_count_ >= options_.incoming_max && !EvictOne()) {
    ::close(socket.fd);
    Refused(LinkError::kUnreachable, /*ordinary=*/false,
            "raft connection refused: " + std::to_string(accepted_count_) +
                " are open, which is the limit");
    return;
  }
  net::Connection* connection = net::AdoptDescriptor(own_loop_, socket.fd, socket.tls);
  if (connection == nullptr) return;
  Add(std::make_unique<Link>(this, options_, connection, &logins_), nullptr);
  ++accepted_count_;
}

std::array<uint64_t, kLinkErrors> Transport::Impl::refused() const {
  std::array<uint64_t, kLinkErrors> counts{};
  for (size_t i = 0; i < kLinkErrors; ++i) counts[i] = refused_[i].load(std::memory_order_relaxed);
  return counts;
}

void Transport::Impl::Refused(LinkError error, bool ordinary, const std::string& line) {
  refused_[static_cast<size_t>(error)].fetch_add(1, std::memory_order_relaxed);
  if (ordinary) {
    static LogLimiter limiter(kRefusalLogMs / kRefusalLines);
    if (limiter.Due()) KIWI_LOG(kInfo, "{:s}", line);
    return;
  }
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
    KIWI_LOG(kWarn, "{:s}", line);
  }
}

// --- Established links ---

void Transport::Impl::OnEstablished(Link& link) {
  const std::shared_ptr<LinkRecord> record = RecordOf(link);
  security_.hints().AddRelayed(link.identity());
  const std::optional<AddressHint> source = AddressHints::HintFor(link.identity(), link.address());
  if (source && !link.dialed()) security_.hints().AddObserved(*source);
  if (link.stream() == StreamKind::kCalls) {
    calls_.Adopt(std::move(record->link));
    return OnLinkGone(link);
  }
  link.dialed() ? EstablishDialed(*record) : EstablishAccepted(*record);
  if (link.stream() != StreamKind::kData || !link.established()) return;
  OnLinkGone(link);
  data_->Adopt(record);
}

void Transport::Impl::EstablishDialed(LinkRecord& record) {
  Link& link = *record.link;
  Peer& peer = *record.peer;
  Dial* const dial = FindDial(record.peer, link.stream());
  if (dial == nullptr) return CloseIfStale(record);
  const int64_t now_ms = MonotonicMs();
  dial->failures = 0;
  dial->last_error.clear();
  UpdateBreaker(record.peer);
  // Back off after a success too, so that a flapping peer is redialled slowly. A connection that
  // has outlasted the wait is redialled at once.
  const std::optional<int64_t> before_ms = std::exchange(dial->connected_ms, now_ms);
  if (!before_ms || now_ms - *before_ms > 2 * options_.backoff_max_ms) dial->backoff.reset();
  BackOff(*dial);
  if (before_ms) peer.counters->reconnects.fetch_add(1, std::memory_order_relaxed);
  KIWI_LOG(kInfo, "connected to another node peer={} address={}:{} stream={}", peer.address.id,
           peer.address.host, peer.address.port, StreamName(link.stream()));
  if (link.stream() == StreamKind::kData) return;
  link.SetQueue(MakeQueue(link.stream()));
  if (link.stream() == StreamKind::kMessages) {
    peer.counters->connected_since_ms.store(now_ms, std::memory_order_relaxed);
    peer.SetQueue(QueueUse::kMessages, link.queue());
  } else {
    peer.SetQueue(QueueUse::kRequests, link.queue());
    handler_->OnServiceUp(peer.address.id);
  }
}

void Transport::Impl::EstablishAccepted(LinkRecord& record) {
  Link& link = *record.link;
  record.peer = FindPeer(link.peer());
  if (record.peer == nullptr) {  // The peer was removed during the handshake.
    return link.Close(LinkError::kReset,
                      Status(StatusCode::kAborted, "the peer was removed from the cluster"));
  }
  link.SetCounters(record.peer->counters);
  RedialNow(record.peer);  // The peer is evidently up.
  if (link.stream() == StreamKind::kData) return;
  const AcceptedKey key{link.peer(), link.stream()};
  if (const auto old = accepted_.find(key); old != accepted_.end()) {
    old->second->Close(LinkError::kReset,
                       Status(StatusCode::kNetwork, "replaced by a newer connection"));
  }
  accepted_[key] = &link;
  if (link.stream() != StreamKind::kService) return;
  link.SetQueue(MakeQueue(StreamKind::kService));
  record.peer->SetQueue(QueueUse::kReplies, link.queue());
}

// --- Broken links ---

void Transport::Impl::OnDown(LinkRecord& record, LinkError error, const Status& reason) {
  record.link->dialed() ? DownDialed(record, error, reason) : DownAccepted(record, error, reason);
}

void Transport::Impl::DownDialed(LinkRecord& record, LinkError error, const Status& reason) {
  Link& link = *record.link;
  Peer& peer = *record.peer;
  Dial* const dial = FindDial(record.peer, link.stream());
  if (link.told() == Refusal::kNoMember) handler_->OnToldRemoved(peer.address.id);
  if (link.queue() == nullptr) {
    security_.hints().NoteFailure({peer.address.host, peer.address.port}, link.address());
    if (dial != nullptr) DialFailed(record.peer, *dial, error, reason, link.told());
    return;
  }
  LogLinkFailure(error == LinkError::kReset,
                 "lost the connection to another node peer={} stream={} error={} reason=\"{}\"",
                 peer.address.id, StreamName(link.stream()), LinkErrorName(error),
                 reason.message());
  if (link.stream() == StreamKind::kMessages) {
    peer.DropQueue(QueueUse::kMessages, link.queue());
    handler_->OnUnreachable(peer.address.id);
  } else {
    peer.DropQueue(QueueUse::kRequests, link.queue());
    handler_->OnServiceDown(peer.address.id, ServiceEnd::kOurs);
  }
}

void Transport::Impl::DownAccepted(LinkRecord& record, LinkError error, const Status& reason) {
  Link& link = *record.link;
  // Ignore a link stalled by an injected partition: in a real partition, the connection would never
  // have arrived.
  if (link.stalled()) return;
  if (!link.was_established()) {
    Refused(error, error != LinkError::kTimeout && !IsDisagreement(error, reason, link.refusal()),
            "raft connection refused from=" + link.address() + " node=" +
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
  if (link.queue() != nullptr) {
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

Status DenyForNow(Link& link, std::string why) {
  link.SetRefusal(Refusal::kNotYet);
  return Deny(std::move(why));
}

std::string Named(const PeerIdentity& peer) { return "node " + NodeLabel(peer.id, peer.host); }
std::string Named(const TransportOptions& own) {
  return "node " + NodeLabel(own.self, own.announced_host);
}

}  // namespace

PeerIdentity Transport::Impl::Introduce(const Link& link) {
  if (link.stream() == StreamKind::kCalls) return WithHints(calls_.identity());
  const Group own = group();
  const std::shared_ptr<Peer> peer = FindPeer(link.peer());
  return WithHints({.cluster_id = own.cluster_id,
                    .generation = own.generation,
                    .id = options_.self,
                    .disk_id = options_.disk_id,
                    .knows = peer != nullptr ? peer->disk_id.load(std::memory_order_acquire) : 0,
                    .membership = membership_.load(std::memory_order_acquire),
                    .host = options_.announced_host,
                    .port = options_.announced_port});
}

PeerIdentity Transport::Impl::WithHints(PeerIdentity own) const {
  for (const auto& [key, link] : accepted_) {
    if (key.second != StreamKind::kMessages) continue;
    const std::optional<AddressHint> hint =
        AddressHints::HintFor(link->identity(), link->address());
    if (!hint) continue;
    own.hints.push_back(*hint);
    if (Encode(own).size() > kHandshakeBytesMax - Handshake::kMacBytes) own.hints.pop_back();
  }
  return own;
}

Status Transport::Impl::OnIntroduced(Link& link, const PeerIdentity& peer) {
  if (link.stream() == StreamKind::kCalls) return {};
  const Group own = group();
  if (own.cluster_id == 0) return DenyForNow(link, "this node belongs to no cluster yet");
  if (peer.cluster_id != own.cluster_id) return Deny("this node belongs to another cluster");
  if (peer.generation != own.generation) {
    return Deny(Named(options_) + " is of generation " + std::to_string(own.generation) + ", but " +
                Named(peer) + " is of generation " + std::to_string(peer.generation));
  }
  if (peer.id == options_.self) return Deny(Named(peer) + " is this node itself");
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
    return Deny("node " + std::to_string(peer.id) + " is still running at " + running.host + ":" +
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
    return Deny(Named(peer) + " expects another log of " + Named(options_));
  }
  const std::shared_ptr<Peer> known = FindPeer(peer.id);
  if (known == nullptr && peer.id <= last_id_.load(std::memory_order_acquire)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny(Named(peer) + " was removed from this cluster");
  }
  if (known == nullptr)
    return DenyForNow(link, Named(peer) + " is not a member known to this node");
  if (!known->Accepts(peer.disk_id)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny("the cluster expects another log of " + Named(peer));
  }
  return {};
}

}  // namespace kiwi::raft
