#include "raft/transport/call_hub.h"

#include <unistd.h>

#include <algorithm>
#include <limits>
#include <string_view>
#include <utility>

#include "base/fields.h"
#include "base/runtime/backoff.h"
#include "net/connection.h"
#include "raft/transport/send_queue.h"

namespace kiwi::raft {
namespace {

// A request or a reply travels as two service messages in the same Lane: its Header, then its body.
constexpr ServiceKind kCallHead = 1;
constexpr ServiceKind kCallBody = 2;

constexpr size_t kOpenCallsMax = 4096;  // per address
// A call is refused while this many bytes are unsent in its Lane.
constexpr size_t kCallLaneBytes = size_t{64} << 20;
// A full bulk Lane still takes replies up to this size.
constexpr size_t kSmallReplyBytes = kCallLaneBytes / kOpenCallsMax;

size_t UnsentIn(const Link* link, bool bulk) {
  if (link == nullptr || link->queue() == nullptr) return 0;
  return link->queue()->unsent(bulk ? Lane::kLow : Lane::kHigh);
}
Status NoCallee() { return {StatusCode::kConfig, "the called node takes no calls"}; }
Status NodeStops() { return {StatusCode::kNetwork, "this node is shutting down"}; }

}  // namespace

bool CallHub::Mailbox::Post(std::function<void()> task) {
  MutexLock lock(mu_);
  return loop_ != nullptr && loop_->PostFunction(std::move(task));
}

void CallHub::Mailbox::Close() {
  MutexLock lock(mu_);
  loop_ = nullptr;
}

bool CallHub::Mailbox::open() const {
  MutexLock lock(mu_);
  return loop_ != nullptr;
}

CallHub::CallHub(const TransportOptions& options, fault::LinkFaults* faults, net::Loop* loop,
                 LinkSecurity* security)
    : options_(options),
      faults_(*faults),
      loop_(*loop),
      security_(*security),
      mailbox_(std::make_shared<Mailbox>(loop)) {}

void CallHub::StopTaking() { mailbox_->Close(); }

void CallHub::FailRemaining() {
  while (!dialed_.empty()) Fail(*ChannelPtr(dialed_.begin()->second), NodeStops());
}

// --- calling ---

void CallHub::Call(CallRequest request, Done done) {
  const int64_t deadline_ms = MonotonicMs() + request.timeout / 1ms;
  const auto call =
      std::make_shared<OpenCall>(OpenCall{std::move(request), deadline_ms, std::move(done)});
  if (!mailbox_->Post([this, call] { Begin(std::move(*call)); })) call->done({NodeStops()});
}

void CallHub::Begin(OpenCall call) {
  const size_t bytes = call.request.body->size();
  const bool bulk = call.request.bulk;
  if (bytes > options_.max_message_bytes) {
    return call.done({Status(StatusCode::kInvalidArgument,
                             "a request of " + std::to_string(bytes) + " bytes is too long")});
  }
  if (Separated(call.request.peer)) return call.done({CutByFault()});
  const Result<ChannelPtr> found = ChannelTo(call.request.host, call.request.port);
  if (!found.ok()) return call.done({found.status()});
  Channel& channel = **found;
  if (channel.calls.size() >= kOpenCallsMax ||
      channel.waiting_bytes[bulk] + UnsentIn(channel.link.get(), bulk) >= kCallLaneBytes) {
    return call.done(
        {Status(StatusCode::kBusy, "too much is queued for " + channel.address.ToString())});
  }
  channel.used_ms = MonotonicMs();
  channel.waiting_bytes[bulk] += bytes;
  OpenCall& open = channel.calls[++last_id_] = std::move(call);
  if (channel.local || (channel.link != nullptr && channel.link->established()))
    SendRequest(*found, last_id_, open.request);
}

Result<CallHub::ChannelPtr> CallHub::ChannelTo(const std::string& host, int port) {
  const bool local =
      !callees_.empty() && host == options_.announced_host && port == options_.announced_port;
  if (!mailbox_->open()) return NodeStops();
  if (!local && Isolated()) return CutByFault();
  const Address address{host, port};
  if (const auto known = dialed_.find(address); known != dialed_.end()) return known->second;
  if (dialed_.size() >= options_.call_links_max && !CloseIdlest(/*dialed=*/true)) {
    return Status(StatusCode::kBusy,
                  "too many connections to other nodes are in use; raise 'ulimit -n'");
  }
  const ChannelPtr channel = dialed_[address] = std::make_shared<Channel>();
  channel->address = address;
  channel->local = local;
  if (!local) {
    security_.Connect(
        host, port, options_.connect_timeout_ms,
        [this, channel](const net::ConnectResult& result) { OnConnected(channel, result); });
  }
  return channel;
}

void CallHub::OnConnected(const ChannelPtr& channel, const net::ConnectResult& result) {
  if (result.failure != net::ConnectFailure::kNone) {
    const bool tls = result.failure == net::ConnectFailure::kTls;
    return Fail(*channel, Status(tls ? StatusCode::kConfig : StatusCode::kNetwork,
                                 std::string(result.status.message())));
  }
  if (!mailbox_->open()) {
    ::close(result.fd);
    return Fail(*channel, NodeStops());
  }
  net::Connection* const connection = net::AdoptDescriptor(loop_, result.fd, result.tls);
  if (connection == nullptr)
    return Fail(*channel, Status(StatusCode::kNetwork, "cannot watch the socket for events"));
  LinkOwner* const owner = this;
  channel->link = std::make_unique<Link>(owner, options_, connection, StreamKind::kCalls, kNoNode);
  linked_[channel->link.get()] = channel;
}

void CallHub::SendRequest(const ChannelPtr& channel, uint64_t id, CallRequest& request) {
  std::shared_ptr<const std::string> body = std::exchange(request.body, nullptr);
  channel->waiting_bytes[request.bulk] -= body->size();
  Header header = {.id = id,
                   .service = request.service,
                   .from = request.peer == kNoNode ? kNoNode : options_.self,
                   .head = request.head};
  if (channel->local) return Serve(channel, request.bulk, header, *body);
  Write(*channel->link, request.bulk ? kServiceBulk : 0, header, std::move(body));
}

void CallHub::OnReply(Channel& channel, Header header, std::string body) {
  if (header.code == StatusCode::kOk)
    return Finish(channel, header.id, {std::move(body), std::move(header.head)});
  Finish(channel, header.id,
         {Status(FromWireCode(header.code), std::move(body)), std::move(header.head)});
}

void CallHub::Finish(Channel& channel, uint64_t id, CallReply reply) {
  const auto found = channel.calls.extract(id);
  if (found.empty()) return;  // The call has timed out.
  const CallRequest& request = found.mapped().request;
  if (request.body != nullptr) channel.waiting_bytes[request.bulk] -= request.body->size();
  found.mapped().done(std::move(reply));
}

void CallHub::GiveUp(Channel& channel, uint64_t id, const Status& reason) {
  const bool sent = channel.calls.at(id).request.body == nullptr;
  Finish(channel, id,
         {sent ? Status(StatusCode::kUnknownOutcome, std::string(reason.message())) : reason});
}

void CallHub::Fail(Channel& channel, const Status& reason) {
  dialed_.erase(channel.address);
  const Status error = reason.WithContext("node " + channel.address.ToString());
  while (!channel.calls.empty()) GiveUp(channel, channel.calls.begin()->first, error);
}

// --- serving ---

void CallHub::Adopt(std::unique_ptr<Link> link) {
  if (accepted_count_ >= options_.call_links_max) CloseIdlest(/*dialed=*/false);
  ++accepted_count_;
  link->SetOwner(this);
  const ChannelPtr channel = linked_[link.get()] = std::make_shared<Channel>();
  channel->link = std::move(link);
  channel->used_ms = MonotonicMs();
  OnEstablished(*channel->link);
}

void CallHub::Serve(const ChannelPtr& channel, bool bulk, const Header& header, std::string body) {
  const auto callee = callees_.find(header.service);
  if (callee == callees_.end()) return SendReply(*channel, bulk, header.id, {NoCallee()});
  if (Separated(header.from)) return SendReply(*channel, bulk, header.id, {CutByFault()});
  auto reply = [this, mailbox = mailbox_, weak = std::weak_ptr(channel), id = header.id,
                bulk](CallReply message) {
    mailbox->Post([this, weak, id, bulk, message = std::move(message)]() mutable {
      if (const ChannelPtr alive = weak.lock()) SendReply(*alive, bulk, id, std::move(message));
    });
  };
  callee->second->OnCall(header.head, std::move(body), std::move(reply));
}

void CallHub::SendReply(Channel& channel, bool bulk, uint64_t id, CallReply reply) {
  if (channel.local) return Finish(channel, id, std::move(reply));
  Link& link = *channel.link;
  if (!link.established()) return;
  // One bulk reply can fill its Lane, which must not end the other calls on this connection.
  const size_t unsent = UnsentIn(&link, bulk);
  if (unsent >= kCallLaneBytes + (bulk ? options_.max_message_bytes : 0))
    return link.Close(LinkError::kReset, Status(StatusCode::kBusy, "the caller reads too slowly"));
  if (unsent >= kCallLaneBytes && reply.body.ok() && reply.body->size() > kSmallReplyBytes)
    reply = {Status(StatusCode::kUnknownOutcome, "too many replies are queued at the called node")};
  const Status status = reply.body.status();
  Write(link, bulk ? kServiceReply | kServiceBulk : kServiceReply,
        {.id = id, .code = status.code(), .head = std::move(reply.head)},
        std::make_shared<const std::string>(status.ok() ? *std::move(reply.body)
                                                        : std::string(status.message())));
}

// --- connections ---

// A call names no node id, and a node may have several names. But a hint shows that the callee
// announces the called address.
Status CallHub::OnIntroduced(Link& link, const PeerIdentity& peer) {
  AddressHints& hints = security_.hints();
  hints.AddRelayed(peer);
  const Address& called = linked_.at(&link)->address;
  const Address answered{peer.host, peer.port};
  if (peer.host.empty() || answered == called || hints.Find(called) == nullptr) return {};
  hints.NoteWrongNode(called, link.address());
  return {StatusCode::kNetwork, answered.ToString() + " answers at " + link.address()};
}

void CallHub::OnEstablished(Link& link) {
  // The send queue has no limits, so that it never accepts a header and then refuses the matching
  // body. Begin and SendReply check kCallLaneBytes instead. Bodies are not compressed, because that
  // would delay the heartbeats on this thread.
  constexpr size_t kUnlimited = std::numeric_limits<size_t>::max();
  const SendQueueOptions queue = {.bytes_max = {kUnlimited, kUnlimited},
                                  .count_max = {kUnlimited, kUnlimited},
                                  .body = {options_.frame_bytes, /*compress_min_bytes=*/0}};
  link.SetQueue(std::make_shared<SendQueue>(queue, /*bodies=*/nullptr));
  const ChannelPtr& channel = linked_.at(&link);
  for (auto& [id, call] : channel->calls) SendRequest(channel, id, call.request);
}

void CallHub::Write(Link& link, ServiceKind bits, const Header& header,
                    std::shared_ptr<const std::string> body) {
  std::string first = Encode(header) + Encode(body->size());
  const fault::LinkVerdict verdict = faults_.EvaluateService(options_.self, kNonMember);
  SendQueue& queue = *link.queue();
  const bool queued = queue.Push(bits | kCallHead, std::move(first), verdict).ok() &&
                      queue.Push(bits | kCallBody, std::move(body), verdict).ok();
  KIWI_CHECK(queued, "an open queue without limits refused a call");
  sending_.insert(&link);
}

void CallHub::OnLinkService(Link& link, ServiceKind kind, std::string&& payload) {
  if (Isolated()) return link.Close(LinkError::kReset, CutByFault());
  const ChannelPtr& channel = linked_.at(&link);
  channel->used_ms = MonotonicMs();
  const bool bulk = (kind & kServiceBulk) != 0;
  const int part = kind & ~(kServiceReply | kServiceBulk);
  std::optional<Header>& announced = channel->announced[bulk];
  if (part == kCallBody && announced) {
    Header header = std::move(*announced);
    announced.reset();
    if (link.dialed()) return OnReply(*channel, std::move(header), std::move(payload));
    return Serve(channel, bulk, header, std::move(payload));
  }
  std::string_view in = payload;
  Header header;
  uint64_t bytes = 0;
  if (part != kCallHead || announced || !Get(&in, &header) || !Get(&in, &bytes) ||
      bytes > options_.max_message_bytes) {
    return link.Close(LinkError::kCorrupt, Status(StatusCode::kCorruption, "a call is malformed"));
  }
  announced = std::move(header);
  link.ExpectService(bulk ? Lane::kLow : Lane::kHigh, bytes);
}

void CallHub::OnLinkDown(Link& link, LinkError error, const Status& reason) {
  if (!link.dialed()) {
    --accepted_count_;
    return;
  }
  if (!link.was_established())
    security_.hints().NoteFailure(linked_.at(&link)->address, link.address());
  // No option mends another protocol version, so it keeps its own code.
  if (error == LinkError::kHandshake && reason.code() == StatusCode::kSerialization)
    return Fail(*linked_.at(&link), reason);
  const StatusCode code =
      error == LinkError::kHandshake ? StatusCode::kConfig : StatusCode::kNetwork;
  Fail(*linked_.at(&link), Status(code, std::string(reason.message())));
}

void CallHub::OnLinkGone(Link& link) {
  sending_.erase(&link);
  linked_.erase(&link);
}

bool CallHub::CloseIdlest(bool dialed) {
  const Channel* idlest = nullptr;
  for (const auto& [link, channel] : linked_) {
    if (link->dialed() != dialed || !link->established() || !channel->calls.empty()) continue;
    if (idlest == nullptr || channel->used_ms < idlest->used_ms) idlest = channel.get();
  }
  if (idlest == nullptr) return false;
  idlest->link->Close(LinkError::kReset, Status(StatusCode::kBusy, "too many are open"));
  return true;
}

void CallHub::Pump() {
  std::erase_if(sending_, [](Link* link) {
    link->Pump();
    return UnsentIn(link, false) + UnsentIn(link, true) == 0;
  });
}

bool CallHub::WantsPump() const { return std::ranges::any_of(sending_, &Link::WantsPump); }

void CallHub::Tick(int64_t now_ms) {
  for (const auto& [address, channel] : dialed_) {
    for (auto next = channel->calls.begin(); next != channel->calls.end();) {
      const auto& [id, call] = *next++;
      if (now_ms <= call.deadline_ms) continue;
      GiveUp(
          *channel, id,
          Status(StatusCode::kNetwork, "node " + address.ToString() + " did not answer in time"));
    }
  }
  // There may be a thousand call links, so check and ping them less often than the links between
  // members.
  if (faults_.active() || now_ms - links_ticked_ms_ >= 2 * options_.ping_interval_ms)
    TickLinks(now_ms);
}

void CallHub::TickLinks(int64_t now_ms) {
  links_ticked_ms_ = now_ms;
  const bool isolated = Isolated();
  for (const auto& [key, channel] : linked_) {
    Link& link = *channel->link;
    link.Tick(now_ms);
    if (isolated) {
      link.Close(LinkError::kReset, CutByFault());
    } else if (!security_.Permits(link.dialed(), link.encrypted())) {
      link.Close(LinkError::kReset,
                 Status(StatusCode::kAborted, "TLS between nodes was turned on or off"));
    } else if (link.dialed() && channel->calls.empty() &&
               now_ms - channel->used_ms > options_.call_idle_ms) {
      // Only the calling side closes an idle connection, because only it knows that no request is
      // in flight.
      link.Close(LinkError::kReset, Status(StatusCode::kAborted, "the connection is idle"));
    }
  }
}

}  // namespace kiwi::raft
