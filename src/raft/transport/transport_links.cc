#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "raft/transport/transport_impl.h"

namespace kiwi::raft {
namespace {

// Maximum number of logged refusals in each period of kRefusalLogMs.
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
  // Reset the backoff only if the connection lasted, so that a flapping peer is dialled slowly.
  if (now_ms - dial.stands_since_ms > options_.backoff_max_ms) dial.backoff_ms = 0;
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

// Closes an unidentified link to make room, so that strangers cannot lock members out.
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
  dial.stands_since_ms = MonotonicMs();
  dial.last_error.clear();
  UpdateBreaker(peer);
  if (std::exchange(dial.stood_before, true)) {
    peer.counters->reconnects.fetch_add(1, std::memory_order_relaxed);
  }
  const bool messages = link.stream() == StreamKind::kMessages;
  if (messages) {
    peer.counters->connected_since_ms.store(dial.stands_since_ms, std::memory_order_relaxed);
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
  if (record.peer == nullptr) {  // It was removed during the handshake.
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
  if (link.stalled()) return;  // In a real partition, it would not have arrived.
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
  // Everything received on this link has been delivered.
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

}  // namespace kiwi::raft
