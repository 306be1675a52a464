#include "shard/node/bus.h"

#include <optional>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "base/fields.h"

namespace kiwi::shard {
namespace {

// The body of a reply is the handler's result, or the message of an error.
struct BusReplyHead {
  StatusCode code = StatusCode::kOk;
  bool handled = false;
  uint64_t generation = 0;  // The newest known generation of a refused caller's shard.
  std::optional<Leadership> leader;

  static auto Fields(auto& h) { return std::tie(h.code, h.handled, h.generation, h.leader); }
};

raft::CallMessage EncodeBusReply(Result<std::string> result, BusReplyHead head) {
  head.code = result.status().code();
  return {Encode(head), result.ok() ? *std::move(result) : std::string(result.status().message())};
}

// A code that comes from another node may be out of range.
Status RemoteError(StatusCode code, std::string message) {
  const bool known = code > StatusCode::kOk && code <= StatusCode::kAborted;
  return {known ? code : StatusCode::kSerialization, std::move(message)};
}

uint64_t GenerationOf(ShardId id, const Self& self) {
  const std::shared_ptr<const ShardState> state = self.state();
  const ShardInfo* const shard = state->directory.Find(id);
  return shard != nullptr ? shard->generation : 0;
}

std::optional<Address> ListedAddress(const Self& self) {
  const std::shared_ptr<const ShardState> state = self.state();
  const ShardInfo* const shard = state->directory.Find(state->id);
  const NodeInfo* const node = shard != nullptr ? shard->FindNode(self.id()) : nullptr;
  return node != nullptr ? std::optional(node->address) : std::nullopt;
}

}  // namespace

struct RequestHead {
  Method method = {};
  Group from;
  ShardId shard = kNoShard;  // The receiver's shard, and its generation as the sender knows it.
  uint64_t generation = 0;
  std::optional<Address> sender;  // As its directory lists it.

  bool CrossesShards() const { return shard != kNoShard && shard != from.shard; }
  static auto Fields(auto& h) {
    return std::tie(h.method, h.from, h.shard, h.generation, h.sender);
  }
};

Bus::Bus(raft::Calls* calls, const Self* self) : calls_(*calls), self_(*self) {
  calls_.SetCallee(raft::CallService::kShards, this);
}

void Bus::Handle(Method method, Handler handler) {
  const bool added = handlers_.emplace(method, std::move(handler)).second;
  KIWI_CHECK(added, "two services handle the same method");
}

void Bus::HandleOnLeader(Method method, Handler handler) {
  Handle(method, std::move(handler));
  for_leader_.insert(method);
}

void Bus::Call(const Address& to, Method method, std::string request, int64_t timeout_ms,
               Reply done) {
  Try(to, kNoShard, method, std::make_shared<const std::string>(std::move(request)), timeout_ms,
      [done = std::move(done)](Result<std::string> result, const Delivery&) {
        done(std::move(result));
      });
}

void Bus::Try(const Address& to, ShardId shard, Method method,
              std::shared_ptr<const std::string> request, int64_t timeout_ms, Outcome done) {
  // A barred node misses changes of users, so its clients must not act on other nodes.
  if (self_.barred()) return done(Status(StatusCode::kConfig, "this node is barred"), {});
  const Group own = self_.group();
  auto on_reply = [done = std::move(done), own, successor = successor_](
                      Result<raft::CallMessage> reply, bool sent) {
    if (!reply.ok()) return done(reply.status(), {sent});
    const std::optional<BusReplyHead> head = Decode<BusReplyHead>(reply->head);
    if (!head) return done(Status(StatusCode::kSerialization, "a reply is malformed"), {true});
    if (head->generation > own.generation) *successor = head->generation;
    if (head->code == StatusCode::kOk) return done(std::move(reply->body), {true, head->leader});
    done(RemoteError(head->code, std::move(reply->body)), {head->handled, head->leader});
  };
  calls_.Call({.host = to.host,
               .port = to.port,
               .head = Encode(RequestHead{method, own, shard, GenerationOf(shard, self_),
                                          ListedAddress(self_)}),
               .body = std::move(request),
               .bulk = method == Method::kMigrationChunk,
               .timeout_ms = timeout_ms},
              std::move(on_reply));
}

Status Bus::Admit(const RequestHead& head) const {
  const auto refusal = [](const std::string& why) {
    return Status(StatusCode::kConfig, "the called node " + why);
  };
  if (!handlers_.contains(head.method)) return refusal("does not know this request; upgrade it");
  if (head.method == Method::kSpareState) return {};
  const Group own = self_.group();
  if (own.cluster_id == 0 && head.shard != kNoShard && watch_) watch_(head.shard);
  if (own.cluster_id == 0) return refusal("is blank");
  if (own.cluster_id != head.from.cluster_id) return refusal("belongs to another cluster");
  if (head.shard != kNoShard && head.shard != own.shard)
    return refusal("does not belong to " + ShardName(head.shard));
  if (head.generation > own.generation) *successor_ = head.generation;
  if (head.generation > own.generation || self_.barred()) return refusal("is barred");
  if (head.from.generation < GenerationOf(head.from.shard, self_))
    return refusal("knows of a later recovery of this shard");
  return {};
}

void Bus::OnCall(raft::CallMessage request, raft::Callee::Reply reply) {
  const std::optional<RequestHead> head = Decode<RequestHead>(request.head);
  if (head && head->CrossesShards() && self_.state()->directory.shards.size() <= 1) {
    MutexLock lock(mu_);
    last_caller_ = head->sender;
  }
  const Status admitted =
      head ? Admit(*head) : Status(StatusCode::kSerialization, "a request is malformed");
  if (!admitted.ok()) {
    const bool ours = head && head->from.cluster_id == self_.group().cluster_id;
    return reply(
        EncodeBusReply(admitted, {.generation = ours ? GenerationOf(head->from.shard, self_) : 0}));
  }
  std::optional<Leadership> leader;
  if (for_leader_.contains(head->method)) leader = self_.leadership();
  if (leader && leader->node != self_.id())
    return reply(EncodeBusReply(Status(StatusCode::kNotLeader, "the called node does not lead"),
                                {.leader = leader}));
  handlers_.at(head->method)(
      std::move(request.body), [leader, reply = std::move(reply)](Result<std::string> result) {
        reply(EncodeBusReply(std::move(result), {.handled = true, .leader = leader}));
      });
}

std::optional<Address> Bus::LastCaller() const {
  MutexLock lock(mu_);
  return last_caller_;
}

RefusingBus::RefusingBus(raft::Calls* calls, Watch watch) : watch_(std::move(watch)) {
  calls->SetCallee(raft::CallService::kShards, this);
}

void RefusingBus::OnCall(raft::CallMessage request, raft::Callee::Reply reply) {
  const std::optional<RequestHead> head = Decode<RequestHead>(request.head);
  if (head && head->CrossesShards()) watch_(head->from);
  reply(
      EncodeBusReply(Status(StatusCode::kConfig, "the called node lacks cluster-enabled yes"), {}));
}

}  // namespace kiwi::shard
