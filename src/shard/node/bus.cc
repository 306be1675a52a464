#include "shard/node/bus.h"

#include <optional>
#include <set>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "shard/core/codec.h"
#include "shard/core/reconnect.h"

namespace kiwi::shard {
namespace {

// The body of a reply is the handler's result, or the message of an error.
struct BusReplyHead {
  StatusCode code = StatusCode::kOk;
  bool handled = false;
  uint64_t superseded = 0;  // This is the caller's deployment id if it has missed a reconnection.

  static auto Fields(auto& h) { return std::tie(h.code, h.handled, h.superseded); }
};

raft::CallMessage EncodeBusReply(Result<std::string> result, bool handled,
                                 uint64_t superseded = 0) {
  return {Encode(BusReplyHead{result.status().code(), handled, superseded}),
          result.ok() ? *std::move(result) : std::string(result.status().message())};
}

}  // namespace

struct Bus::RequestHead {
  Method method = {};
  uint64_t deployment = 0;   // This is the sender's.
  ShardId shard = kNoShard;  // This is the receiver's.

  static auto Fields(auto& h) { return std::tie(h.method, h.deployment, h.shard); }
};

Status RemoteError(StatusCode code, std::string message) {
  const bool known = code > StatusCode::kOk && code <= StatusCode::kAborted;
  return {known ? code : StatusCode::kSerialization, std::move(message)};
}

Bus::Bus(raft::Calls* calls, const Self* self) : calls_(*calls), self_(*self) {
  calls_.SetCallee(this);
}

void Bus::Handle(Method method, Handler handler, Access access) {
  const bool added = services_.emplace(method, Service{std::move(handler), access}).second;
  KIWI_CHECK(added, "two services handle the same method");
}

void Bus::Call(const Address& to, Method method, std::string request, int64_t timeout_ms,
               Reply done) {
  Try(to, kNoShard, method, std::make_shared<const std::string>(std::move(request)), timeout_ms,
      [done = std::move(done)](Result<std::string> result, bool) { done(std::move(result)); });
}

void Bus::Try(const Address& to, ShardId shard, Method method,
              std::shared_ptr<const std::string> request, int64_t timeout_ms, Outcome done) {
  // A removed node misses changes of users, so its clients must not act on other nodes.
  if (self_.removed())
    return done(Status(StatusCode::kConfig, "this node was removed from its cluster"), false);
  auto on_reply = [done = std::move(done), superseded = superseded_](
                      Result<raft::CallMessage> reply, bool sent) {
    if (!reply.ok()) return done(reply.status(), sent);
    const std::optional<BusReplyHead> head = Decode<BusReplyHead>(reply->head);
    if (!head) return done(Status(StatusCode::kSerialization, "a reply is malformed"), true);
    if (head->superseded != 0) *superseded = head->superseded;
    if (head->code == StatusCode::kOk) return done(std::move(reply->body), true);
    done(RemoteError(head->code, std::move(reply->body)), head->handled);
  };
  calls_.Call({.host = to.host,
               .port = to.port,
               .head = Encode(RequestHead{method, self_.state()->directory.deployment, shard}),
               .body = std::move(request),
               .bulk = method == Method::kMigrationChunk,
               .timeout_ms = timeout_ms},
              std::move(on_reply));
}

Result<const Bus::Service*> Bus::Admit(const RequestHead& head) const {
  const auto refusal = [](const std::string& why) {
    return Status(StatusCode::kConfig, "the called node " + why);
  };
  const auto service = services_.find(head.method);
  if (service == services_.end()) return refusal("does not know this request; upgrade it");
  const std::shared_ptr<const ShardState> state = self_.state();
  if (service->second.access == Access::kDeployment) {
    if (state->directory.deployment == 0) return refusal("belongs to no sharded cluster");
    if (state->directory.deployment != head.deployment)
      return refusal("belongs to another sharded cluster");
  }
  if (head.shard != kNoShard && head.shard != state->id)
    return refusal("does not belong to shard " + std::to_string(head.shard));
  return &service->second;
}

void Bus::OnCall(raft::CallMessage request, raft::Callee::Reply reply) {
  if (on_request_) on_request_();
  const std::optional<RequestHead> head = Decode<RequestHead>(request.head);
  const Result<const Service*> service =
      head ? Admit(*head) : Status(StatusCode::kSerialization, "a request is malformed");
  if (!service.ok()) {
    const std::shared_ptr<const ShardState> state = self_.state();
    if (head && head->shard != kNoShard && !state->sharded()) mistaken_ = true;
    const uint64_t superseded = head && Supersedes(*state, head->deployment) ? head->deployment : 0;
    return reply(EncodeBusReply(service.status(), /*handled=*/false, superseded));
  }
  (*service)->handler(std::move(request.body),
                      [reply = std::move(reply)](Result<std::string> result) {
                        reply(EncodeBusReply(std::move(result), /*handled=*/true));
                      });
}

std::vector<std::string> Bus::CallerHosts() const {
  std::set<std::string> hosts;
  const std::shared_ptr<const ShardState> state = self_.state();
  for (const ShardInfo& shard : state->directory.shards) {
    for (const NodeInfo& node : shard.nodes) hosts.insert(node.address.host);
  }
  return {hosts.begin(), hosts.end()};
}

}  // namespace kiwi::shard
