#include "raft/transport/link.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/coding.h"
#include "base/fields.h"
#include "net/socket.h"
#include "raft/core/message.h"

namespace kiwi::raft {
namespace {

// Value for TCP_NOTSENT_LOWAT. It keeps the kernel's backlog of unsent data small, because an
// acknowledgement cannot overtake that backlog.
constexpr int kNotSentLowWater = 256 << 10;

// Maximum number of pings and pongs per link that an injected fault may delay. Further ones are
// dropped.
constexpr size_t kHeldProbesMax = 4096;

Status Unexpected(const char* what) { return Status(StatusCode::kCorruption, what); }

template <typename T>
void Bump(std::atomic<T>& counter, T n) {
  counter.fetch_add(n, std::memory_order_relaxed);
}

// Version 0.11 has today's protocol version, but would read our records by other rules. Its
// identity ends before the list of hints.
Status CheckPeerVersion(std::string_view identity) {
  PeerIdentity peer;
  peer.hints.emplace_back();
  if (!Get(&identity, &peer) || peer.hints.empty() || !peer.hints[0].ip.empty()) return {};
  return {StatusCode::kInvalidArgument,
          "version 0.11 cannot share a cluster with this one: stop all nodes, and then start the "
          "new version on each (docs/guides/operate.md)"};
}

}  // namespace

int64_t MonotonicMs() { return SystemClock().MonotonicNs() / 1'000'000; }

Link::Link(LinkOwner* owner, const TransportOptions& options, net::Connection* connection,
           StreamKind stream, NodeId to)
    : owner_(owner),
      options_(options),
      connection_(connection),
      dialed_(true),
      address_(connection->peer_address()),
      stream_(stream),
      peer_(to),
      handshake_(Handshake::Side::kDialer, options.secrets, to),
      lanes_{Assembly(options.max_message_bytes), Assembly(options.max_message_bytes)},
      born_ms_(MonotonicMs()),
      alive_ms_(born_ms_),
      window_(options.window_bytes) {
  connection->SetHandler(this);
  setsockopt(connection->fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kNotSentLowWater,
             sizeof kNotSentLowWater);
  WriteHandshake(FrameType::kHello);
}

Link::Link(LinkOwner* owner, const TransportOptions& options, net::Connection* connection,
           LoginThrottle* logins)
    : owner_(owner),
      options_(options),
      connection_(connection),
      dialed_(false),
      address_(connection->peer_address()),
      source_(SourceOf(connection->fd())),
      logins_(logins),
      handshake_(Handshake::Side::kListener, options.secrets, options.self),
      lanes_{Assembly(options.max_message_bytes), Assembly(options.max_message_bytes)},
      born_ms_(MonotonicMs()),
      alive_ms_(born_ms_),
      window_(options.window_bytes) {
  connection->SetHandler(this);
  setsockopt(connection->fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kNotSentLowWater,
             sizeof kNotSentLowWater);
}

Evictable Link::AsEvictable() const {
  return {source_, handshake_.dialer_proven() && !down_ ? Evictable::Stage::kLoggedIn
                                                        : Evictable::StageOf(connection_->fd())};
}

// --- Sending ---

void Link::WriteFrame(FrameType type, std::string_view payload, uint8_t kind) {
  Frame frame;
  frame.type = type;
  frame.kind = kind;
  frame.payload = payload;
  std::string bytes;
  AppendFrame(frame, &bytes);
  written_ += bytes.size();
  connection_->Write(std::string_view(bytes));
}

void Link::WriteHandshake(FrameType type, uint8_t kind, std::string_view content) {
  WriteFrame(type, handshake_.Write(type, kind, content), kind);
}

void Link::WritePing(uint64_t mark) {
  std::string payload;
  PutFixed<int64_t>(&payload, mark == 0 ? SystemClock().MonotonicNs() : 0);
  PutFixed<uint64_t>(&payload, mark);
  SendProbe(FrameType::kPing, payload);
}

void Link::SendProbe(FrameType type, std::string_view payload) {
  if (!HoldProbe(options_.self, peer_, type, payload, &probes_out_)) WriteFrame(type, payload);
}

bool Link::WantsPump() {
  return established() && queue_ != nullptr &&
         connection_->unsent_bytes() < options_.socket_backlog_bytes && queue_->HasFrames(window_);
}

void Link::Pump() {
  if (!established() || queue_ == nullptr || !queue_->marked()) return;
  const size_t before = connection_->unsent_bytes();
  const size_t done = queue_->Pump(*connection_, options_.socket_backlog_bytes, &window_);
  const size_t bytes = connection_->unsent_bytes() - before;
  written_ += bytes;
  if (const uint64_t mark = window_.TakeMark(); mark != 0) WritePing(mark);
  if (counters_ == nullptr || (bytes == 0 && done == 0)) return;
  Bump<uint64_t>(counters_->bytes_sent, bytes);
  Bump<uint64_t>(
      stream() == StreamKind::kService ? counters_->services_sent : counters_->messages_sent, done);
}

void Link::MoveTo(net::Loop& loop, std::function<void()> arrived) {
  owner_ = nullptr;
  connection_->SetHandler(nullptr);
  connection_->MoveTo(loop, [this, arrived = std::move(arrived)](net::Connection& connection) {
    connection.Pin();
    connection.SetHandler(this);
    arrived();
    OnInput(connection);  // Frames may have come along with the end of the handshake.
  });
}

void Link::OnDrained(net::Connection& /*connection*/) { Pump(); }

void Link::Tick(int64_t now_ms) {
  if (down_) return;
  const uint64_t taken = written_ - connection_->unsent_bytes();
  if (taken != taken_by_socket_) {
    taken_by_socket_ = taken;
    // The socket has accepted more data. If output is still backed up, that proves that the peer is
    // reading: with a dead peer the socket buffer would stay full. Without a backlog it proves
    // nothing, because the few bytes of a ping always fit.
    if (established_ && connection_->unsent_bytes() > 0) alive_ms_ = now_ms;
  }
  if (!established_) return TickHandshake(now_ms);
  if (now_ms - alive_ms_ > options_.link_timeout_ms) {
    Close(LinkError::kTimeout,
          Status(StatusCode::kNetwork, "nothing was received from the peer in time"));
  } else if (now_ms - pinged_ms_ >= options_.ping_interval_ms) {
    pinged_ms_ = now_ms;
    WritePing(0);
  }
  ReleaseProbes();
}

// Closes the link if its handshake has timed out. A handshake stalled by an injected partition gets
// twice the timeout, but is closed as soon as the partition ends.
void Link::TickHandshake(int64_t now_ms) {
  const bool healed = stalled_ && !options_.faults->Separated(options_.self, peer_);
  if (healed || now_ms - born_ms_ > options_.handshake_timeout_ms * (stalled_ ? 2 : 1)) {
    Close(LinkError::kTimeout,
          Status(StatusCode::kNetwork, "the peer did not complete the handshake in time"));
  }
}

// --- injected faults ---

bool Link::Cut(NodeId from, NodeId to) const {
  return options_.faults != nullptr && options_.faults->Partitioned(from, to);
}

// As with TCP, an injected partition delays pings and pongs instead of dropping them. SendWindow
// needs every pong.
bool Link::HoldProbe(NodeId from, NodeId to, FrameType type, std::string_view payload,
                     DelayLine<Probe>* line) {
  if (options_.faults == nullptr) return false;
  const fault::LinkVerdict verdict = options_.faults->EvaluateService(from, to);
  if (!line->Wants(verdict) && !Cut(from, to)) return false;
  if (line->size() < kHeldProbesMax) line->Push({type, std::string(payload)}, verdict);
  return true;
}

void Link::ReleaseProbes() {
  if (probes_in_.empty() && probes_out_.empty()) return;
  Probe probe;
  while (!down_ && !Cut(peer_, options_.self) && probes_in_.PopDue(connection_->loop(), &probe)) {
    if (const Status status = OnProbe(probe.type, probe.payload); !status.ok()) CloseFor(status);
  }
  while (!down_ && !Cut(options_.self, peer_) && probes_out_.PopDue(connection_->loop(), &probe)) {
    WriteFrame(probe.type, probe.payload);
  }
}

// --- Receiving ---

void Link::OnInput(net::Connection& connection) {
  const size_t arrived = connection.input().data().size() - unparsed_bytes_;
  const bool heard = !down_ && !Cut(peer_, options_.self);
  if (heard) alive_ms_ = MonotonicMs();
  // LoginThrottle suspends the connection in order to delay the answer to an authentication
  // attempt. Do not parse frames while it is suspended: reacting to one would reveal early whether
  // the attempt was successful.
  while (!down_ && owner_ != nullptr && !connection.suspended()) {
    const std::string_view in = connection.input().data();
    if (in.empty()) break;
    const Result<ParsedFrame> parsed =
        ParseFrame(in, established_ ? kFrameBytesMax : kHandshakeBytesMax);
    if (!parsed.ok()) {
      constexpr std::string_view kTlsHandshake = "\x16\x03";
      if (answered_ || !in.starts_with(kTlsHandshake)) return CloseFor(parsed.status());
      return CloseFor(
          {parsed.status().code(), "the peer speaks TLS; check tls-cluster on both nodes"});
    }
    if (parsed->bytes == 0) {
      connection.SetReadHint(parsed->wanted);
      break;
    }
    if (const Status status = OnFrame(parsed->frame); !status.ok()) return CloseFor(status);
    connection.input().Consume(parsed->bytes);
  }
  if (down_) connection.input().Consume(connection.input().data().size());
  unparsed_bytes_ = connection.input().data().size();
  if (counters_ == nullptr || !heard || !established_) return;
  counters_->last_contact_ms.store(alive_ms_, std::memory_order_relaxed);
  Bump<uint64_t>(counters_->bytes_received, arrived);
}

Status Link::OnFrame(const Frame& frame) {
  if (!established_) return OnHandshakeFrame(frame);
  Assembly& lane = lanes_[(frame.flags & kFrameLow) != 0 ? 1 : 0];
  switch (frame.type) {
    case FrameType::kPing:
    case FrameType::kPong:
      if (frame.payload.size() > kHandshakeBytesMax) return Unexpected("a ping that is too long");
      if (HoldProbe(peer_, options_.self, frame.type, frame.payload, &probes_in_)) return {};
      return OnProbe(frame.type, frame.payload);
    case FrameType::kMessage:
      return OnMessageFrame(frame, lane);
    case FrameType::kEntries:
      return OnEntriesFrame(frame, lane);
    case FrameType::kService:
      return OnServiceFrame(frame, lane);
    default:
      break;
  }
  return Unexpected("a handshake in the middle of a stream");
}

Status Link::OnHandshakeFrame(const Frame& frame) {
  answered_ = true;
  if (stalled_) return Unexpected("a frame before the handshake was answered");
  const Result<std::string_view> content = handshake_.Read(frame);
  if (!dialed_ && frame.type == FrameType::kProof) {
    connection_->Suspend(logins_->Count(source_, content.ok(), MonotonicMs()));
  }
  if (!content.ok()) {
    if (dialed_ || content.status().code() == StatusCode::kCorruption) return content.status();
    const bool version = content.status().code() == StatusCode::kSerialization;
    return Refuse(version ? Refusal::kVersion : Refusal::kOther, content.status());
  }
  switch (frame.type) {
    case FrameType::kHello:
      WriteHandshake(FrameType::kChallenge);
      return {};
    case FrameType::kChallenge:
      WriteHandshake(FrameType::kProof);
      return {};
    case FrameType::kProof:
      if (dialed_) {
        WriteHandshake(FrameType::kIdentity, static_cast<uint8_t>(stream_),
                       Encode(owner_->Introduce(*this)));
      } else {
        WriteHandshake(FrameType::kProof);
      }
      return {};
    case FrameType::kRefuse:
      told_ = static_cast<Refusal>(frame.kind);
      return {StatusCode::kInvalidArgument, "refused by the peer: " + std::string(*content)};
    default:
      return OnIdentityFrame(frame, *content);
  }
}

Status Link::OnIdentityFrame(const Frame& frame, std::string_view content) {
  const std::optional<PeerIdentity> decoded = Decode<PeerIdentity>(content);
  if (!decoded) return {StatusCode::kCorruption, "the identity of a peer does not decode"};
  const PeerIdentity& peer = *decoded;
  if (dialed_ && peer_ != kNoNode && peer.id != peer_) {
    return Unexpected("a node answers under another id than it has proven");
  }
  if (!dialed_) {
    stream_ = static_cast<StreamKind>(frame.kind);
    if (stream_ < StreamKind::kMessages || stream_ > StreamKind::kData) {
      return Unexpected("a handshake for an unknown kind of stream");
    }
  }
  peer_ = peer.id;
  identity_ = peer;
  stalled_ =
      !dialed_ && options_.faults != nullptr && options_.faults->Separated(options_.self, peer_);
  if (stalled_) return {};
  Status allowed = CheckPeerVersion(content);
  if (allowed.ok()) allowed = owner_->OnIntroduced(*this, peer);
  if (!allowed.ok()) return dialed_ ? allowed : Refuse(refusal_, allowed);
  if (!dialed_) {
    WriteHandshake(FrameType::kWelcome, 0, Encode(owner_->Introduce(*this)));
  }
  established_ = true;
  owner_->OnEstablished(*this);
  return {};
}

// Sends a refusal, and returns `reason` as an error. Handshake::Write leaves the reason text out of
// the frame unless the dialer has proven that it knows the secret.
Status Link::Refuse(Refusal refusal, const Status& reason) {
  const size_t room = kHandshakeBytesMax - Handshake::kMacBytes;
  WriteHandshake(FrameType::kRefuse, static_cast<uint8_t>(refusal),
                 reason.message().substr(0, room));
  return {StatusCode::kInvalidArgument, std::string(reason.message())};
}

Status Link::OnProbe(FrameType type, std::string_view payload) {
  if (type == FrameType::kPong) return OnPong(payload);
  SendProbe(FrameType::kPong, payload);
  return {};
}

Status Link::OnPong(std::string_view payload) {
  int64_t sent_ns = 0;
  uint64_t mark = 0;
  if (!GetFixed(&payload, &sent_ns) || !GetFixed(&payload, &mark)) {
    return Unexpected("an answer without a ping");
  }
  if (mark != 0) {
    window_.Answered(mark);
    return Status::Ok();
  }
  const int64_t rtt_us = (SystemClock().MonotonicNs() - sent_ns) / 1000;
  if (counters_ != nullptr && rtt_us >= 0) {
    counters_->rtt_us.store(rtt_us, std::memory_order_relaxed);
  }
  return Status::Ok();
}

Status Link::OnMessageFrame(const Frame& frame, Assembly& lane) {
  const bool data = stream() == StreamKind::kData;
  if (!data && (stream() != StreamKind::kMessages || dialed_))
    return Unexpected("a message on another stream");
  if (lane.message.has_value() || lane.in_service) return Unexpected("a message within another");
  KIWI_ASSIGN_OR_RETURN(const std::string_view payload, FramePayload(frame, &scratch_));
  KIWI_ASSIGN_OR_RETURN(Message message, DecodeMessage(payload));
  if (message.from != peer_ || message.to != options_.self) {
    return Unexpected("a message from or to another node");
  }
  if (UsesDataLink(message.type) != data && !UsesEitherLink(message.type))
    return Unexpected("a message on another stream");
  if (!message.entries.empty()) return Unexpected("a message with entries in its head");
  if ((frame.flags & kFrameMore) != 0) {
    lane.message = std::move(message);
  } else {
    Deliver(std::move(message));
  }
  return Status::Ok();
}

Status Link::OnEntriesFrame(const Frame& frame, Assembly& lane) {
  if (!lane.message.has_value()) return Unexpected("entries without their message");
  KIWI_ASSIGN_OR_RETURN(const std::string_view payload, FramePayload(frame, &scratch_));
  KIWI_RETURN_IF_ERROR(lane.entries.Feed(payload));
  if ((frame.flags & kFrameMore) != 0) return Status::Ok();
  KIWI_ASSIGN_OR_RETURN(lane.message->entries, lane.entries.Finish());
  Message message = std::move(*lane.message);
  lane.message.reset();
  Deliver(std::move(message));
  return Status::Ok();
}

void Link::Deliver(Message&& message) {
  if (counters_ != nullptr && !Cut(peer_, options_.self))
    Bump<uint64_t>(counters_->messages_received, 1);
  owner_->OnLinkMessage(*this, std::move(message));
}

Status Link::OnServiceFrame(const Frame& frame, Assembly& lane) {
  const bool data = stream() == StreamKind::kData;
  if (stream() == StreamKind::kMessages || data != ((frame.kind & kServiceData) != 0))
    return Unexpected("a service message on another stream");
  const bool reply = (frame.kind & kServiceReply) != 0;
  const bool bulk = (frame.kind & kServiceBulk) != 0;
  if ((reply != dialed_ && !data) || bulk != ((frame.flags & kFrameLow) != 0)) {
    return Unexpected("a service message in the wrong direction or lane");
  }
  if (lane.message.has_value() || (lane.in_service && lane.kind != frame.kind))
    return Unexpected("a service message within another");
  KIWI_ASSIGN_OR_RETURN(const std::string_view payload, FramePayload(frame, &scratch_));
  const size_t bytes_max = options_.max_message_bytes;
  if (lane.payload.size() + payload.size() > bytes_max) {
    return Status(StatusCode::kCorruption,
                  "a service message exceeds the limit of " + std::to_string(bytes_max) + " bytes");
  }
  const bool more = (frame.flags & kFrameMore) != 0;
  const size_t whole = more ? bytes_max : lane.payload.size() + payload.size();
  AppendPiece(payload, whole, &lane.payload);
  lane.kind = frame.kind;
  lane.in_service = more;
  if (lane.in_service) return Status::Ok();
  if (counters_ != nullptr)
    Bump<uint64_t>(data ? counters_->messages_received : counters_->services_received, 1);
  owner_->OnLinkService(*this, frame.kind, std::exchange(lane.payload, {}));
  return Status::Ok();
}

// --- Closing ---

void Link::CloseFor(const Status& reason) {
  const bool handshake = reason.code() == StatusCode::kInvalidArgument ||
                         (!established_ && reason.code() == StatusCode::kSerialization);
  Close(handshake ? LinkError::kHandshake : LinkError::kCorrupt, reason);
}

void Link::Close(LinkError error, const Status& reason) {
  if (down_) return;
  Down(error, reason);
  // Flush the refusal before closing.
  if (error == LinkError::kHandshake && !dialed_) {
    connection_->CloseAfterFlush();
  } else {
    connection_->Close(reason);
  }
}

void Link::Evict(const Status& reason) {
  evicted_ = true;
  if (!down_) Down(LinkError::kTimeout, reason);
  connection_->Close(reason);
}

void Link::Down(LinkError error, const Status& reason) {
  down_ = true;
  if (queue_ != nullptr) queue_->Close();
  owner_->OnLinkDown(*this, error, reason);
}

void Link::OnClosed(net::Connection& /*connection*/, const Status& reason) {
  // A peer that rejects this node's certificate cannot say why. It closes the connection after the
  // TLS handshake, and before its first frame.
  if (!down_ && dialed_ && encrypted() && !answered_) {
    Down(LinkError::kHandshake,
         Status(StatusCode::kNetwork,
                std::string(reason.message()) +
                    " during the handshake; the peer may find that this "
                    "certificate is not a node's: check tls.node-names there"));
  }
  if (!down_) Down(LinkError::kReset, reason);
  connection_ = nullptr;
  owner_->OnLinkGone(*this);
}

// --- LinkSecurity ---

LinkSecurity::LinkSecurity(const TransportOptions& options, net::Loop* loop,
                           net::Resolver* resolver)
    : options_(options),
      store_(options.tls != nullptr ? *options.tls : no_tls_),
      loop_(loop),
      resolver_(resolver),
      handshaker_("kiwi-raft-tls", options.incoming_max) {}

void LinkSecurity::Handshake(net::Handshaker::Request request, net::Handshaker::Done done) {
  request.timeout_ms = options_.handshake_timeout_ms;
  handshaker_.Begin(request, [this, done = std::move(done)](const Result<net::Socket>& socket) {
    const bool posted = loop_->PostFunction([done, socket] { done(socket); });
    if (!posted && socket.ok()) ::close(socket->fd);
  });
}

void LinkSecurity::Connect(const std::string& host, int port, int64_t timeout_ms,
                           std::function<void(net::ConnectResult)> done) {
  auto secure = [this, host, port, done = std::move(done)](const net::ConnectResult& result) {
    // Only the first address reports its failure, and a hint's must not hide that of DNS for long.
    if (const AddressHints::Entry* const tried = hints_.Find({host, port});
        tried != nullptr && result.failure != net::ConnectFailure::kNone)
      hints_.NoteFailure({host, port}, Address{tried->ip, port}.ToString());
    const std::shared_ptr<const tls::Setup> setup = store_.current();
    if (result.failure != net::ConnectFailure::kNone || !setup->policy.between_nodes) {
      return done(result);
    }
    Handshake({.fd = result.fd, .context = setup->context, .host = host},
              [this, host, port, done,
               endpoint = net::PeerEndpoint(result.fd).text](const Result<net::Socket>& socket) {
                if (socket.ok())
                  return done({socket->fd, net::ConnectFailure::kNone, {}, socket->tls});
                hints_.NoteFailure({host, port}, endpoint);
                done({-1, net::ConnectFailure::kTls, socket.status()});
              });
  };
  const AddressHints::Entry* const hint = hints_.Find({host, port});
  if (hint == nullptr)
    return net::ConnectTcp(*loop_, *resolver_, host, port, timeout_ms, std::move(secure));
  net::ConnectTcpWithFallback(*loop_, *resolver_, hint->preferred ? hint->ip : host,
                              hint->preferred ? host : hint->ip, port, timeout_ms,
                              std::move(secure));
}

void LinkSecurity::Accept(int fd, std::function<void(Result<net::Socket>)> done) {
  if (!Permits(/*dialed=*/false, /*encrypted=*/true)) return done(net::Socket{fd});
  Handshake({.fd = fd,
             .context = store_.current()->context,
             .plain_allowed = Permits(/*dialed=*/false, /*encrypted=*/false)},
            [this, done = std::move(done)](const Result<net::Socket>& socket) {
              if (!socket.ok() || socket->tls == nullptr || IsNode(*socket->tls)) {
                return done(socket);
              }
              ::close(socket->fd);
              done(Status(StatusCode::kInvalidArgument,
                          "its certificate is not a node's: it has no name of tls.node-names"));
            });
}

bool LinkSecurity::Permits(bool dialed, bool encrypted) const {
  const std::shared_ptr<const tls::Setup> setup = store_.current();
  return encrypted == setup->policy.between_nodes || (!dialed && setup->policy.nodes_may_differ);
}

bool LinkSecurity::IsNode(const tls::Session& session) const {
  const std::vector<std::string> names = store_.current()->policy.node_names;
  // Without tls.node-names, only the cluster secret distinguishes nodes from clients. So accept the
  // certificate only if all configured secrets are non-empty.
  if (names.empty()) return std::ranges::none_of(options_.secrets, &std::string::empty);
  return std::ranges::any_of(names, [&](const std::string& name) { return session.PeerIs(name); });
}

}  // namespace kiwi::raft
