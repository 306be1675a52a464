// Implements request/reply calls between nodes (calls.h), and owns the connections that carry them.
// Call connections are separate from the links between members, so they do not count against
// incoming_max, and cost no time while idle.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "base/address.h"
#include "base/fault/link_faults.h"
#include "base/mutex.h"
#include "base/status.h"
#include "net/connector.h"
#include "net/loop.h"
#include "raft/transport/calls.h"
#include "raft/transport/link.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// All methods run on the transport's loop, except for SetCallee, Call, StopTaking and
// FailRemaining.
class CallHub final : public Calls, private LinkOwner {
 public:
  // The node id that both ends of a call connection use in the handshake. No member ever has this
  // id.
  static constexpr NodeId kNonMember = ~NodeId{0};

  // The arguments must outlive the hub.
  CallHub(const TransportOptions& options, fault::LinkFaults* faults, net::Loop* loop,
          LinkSecurity* security);

  void SetCallee(CallService service, Callee* callee) override { callees_[service] = callee; }
  void Call(CallRequest request, Done done) override;

  // Returns the identity that this node sends on a call connection.
  PeerIdentity identity() const {
    return {.id = kNonMember, .host = options_.announced_host, .port = options_.announced_port};
  }
  // Takes over an accepted link whose handshake has just ended.
  void Adopt(std::unique_ptr<Link> link);
  void Pump();
  bool WantsPump() const;
  bool has_channels() const { return !dialed_.empty(); }  // If not, Tick has no call to time out.
  void Tick(int64_t now_ms);
  // StopTaking refuses new calls; call it before the loop stops. FailRemaining fails the calls that
  // are still open; call it after the loop has stopped.
  void StopTaking();
  void FailRemaining();

 private:
  // Posts tasks to the loop until Close is called. Each Callee::Reply shares ownership of the
  // mailbox, because a reply callback may outlive the hub.
  class Mailbox {
   public:
    explicit Mailbox(net::Loop* loop) : loop_(loop) {}
    bool Post(std::function<void()> task);
    void Close();
    bool open() const;

   private:
    mutable Mutex mu_;
    net::Loop* loop_ KIWI_GUARDED_BY(mu_);
  };
  struct OpenCall {
    CallRequest request;  // request.body is null once the request has been sent.
    int64_t deadline_ms = 0;
    Done done;
  };
  // Metadata of a request or reply. The header is sent as a service message of its own, just before
  // the body.
  struct Header {
    uint64_t id = 0;
    CallService service = CallService::kIdentity;
    NodeId from = kNoNode;  // The caller's node id. Set only if CallRequest::peer is set.
    StatusCode code = StatusCode::kOk;  // Unless it is kOk, the body is the error's message.
    std::string head = {};

    static auto Fields(auto& h) { return std::tie(h.id, h.service, h.from, h.code, h.head); }
  };
  // A connection and its open calls. It exists from the first attempt to connect. Calls to this
  // node itself use a channel without a link.
  struct Channel {
    Address address;  // empty if the other node opened the connection
    bool local = false;
    std::unique_ptr<Link> link;
    std::map<uint64_t, OpenCall> calls;  // by id, in call order
    // Total size of the request bodies that are not in the send queue yet, indexed by `bulk`.
    size_t waiting_bytes[2] = {};
    std::optional<Header> announced[2];
    int64_t used_ms = 0;
  };
  using ChannelPtr = std::shared_ptr<Channel>;

  // The caller's side.
  void Begin(OpenCall call);
  Result<ChannelPtr> ChannelTo(const std::string& host, int port);
  void OnConnected(const ChannelPtr& channel, const net::ConnectResult& result);
  void SendRequest(const ChannelPtr& channel, uint64_t id, CallRequest& request);
  static void Finish(Channel& channel, uint64_t id, CallReply reply);
  // Ends a call that will get no reply.
  static void GiveUp(Channel& channel, uint64_t id, const Status& reason);
  static void OnReply(Channel& channel, Header header, std::string body);
  void Fail(Channel& channel, const Status& reason);

  // The callee's side.
  void Serve(const ChannelPtr& channel, bool bulk, const Header& header, std::string body);
  void SendReply(Channel& channel, bool bulk, uint64_t id, CallReply reply);

  void Write(Link& link, ServiceKind bits, const Header& header,
             std::shared_ptr<const std::string> body);
  // Closes the least recently used connection without open calls. Returns false if there is none.
  bool CloseIdlest(bool dialed);
  void TickLinks(int64_t now_ms);
  bool Separated(NodeId peer) const {
    return peer != kNoNode && faults_.Separated(options_.self, peer);
  }
  bool Isolated() const { return Separated(kNonMember); }

  PeerIdentity Introduce(const Link& /*link*/) override { return identity(); }
  Status OnIntroduced(Link& link, const PeerIdentity& peer) override;
  void OnEstablished(Link& link) override;
  void OnLinkMessage(Link& /*link*/, Message&& /*message*/) override {}
  void OnLinkService(Link& link, ServiceKind kind, std::string&& payload) override;
  void OnLinkDown(Link& link, LinkError error, const Status& reason) override;
  void OnLinkGone(Link& link) override;

  const TransportOptions& options_;
  fault::LinkFaults& faults_;
  net::Loop& loop_;
  LinkSecurity& security_;
  const std::shared_ptr<Mailbox> mailbox_;
  std::map<CallService, Callee*> callees_;

  std::map<Address, ChannelPtr> dialed_;
  std::unordered_map<const Link*, ChannelPtr> linked_;
  std::unordered_set<Link*> sending_;  // links with queued messages
  size_t accepted_count_ = 0;
  uint64_t last_id_ = 0;
  int64_t links_ticked_ms_ = 0;
};

}  // namespace kiwi::raft
