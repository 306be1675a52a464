#include "cluster/shards/node/bus.h"

#include <algorithm>
#include <optional>
#include <tuple>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/fields.h"
#include "cluster/shards/node/store.h"
#include "raft/node/node.h"

namespace kiwi::shards {

// --- RaftSelf ---

std::shared_ptr<const ShardState> RaftSelf::state() const { return store_.state(); }

uint64_t RaftSelf::id() const { return node_.id(); }

uint64_t RaftSelf::leader() const { return node_.leader(); }

Group RaftSelf::group() const {
  Group group;
  node_.driver().Inspect([&](const raft::Core& /*core*/, const raft::Membership& membership) {
    group = {membership.cluster_id, membership.shard, membership.generation};
  });
  return group;
}

Leadership RaftSelf::leadership() const {
  Leadership leadership;
  node_.driver().Inspect([&](const raft::Core& core, const raft::Membership& /*membership*/) {
    leadership.node = node_.leader();
    leadership.term = core.term();
  });
  if (const auto member = node_.FindMember(leadership.node))
    leadership.address = {member->raft_host, member->raft_port};
  return leadership;
}

std::vector<Address> RaftSelf::peers() const {
  std::vector<Address> peers;
  for (const raft::Member& member : node_.membership().members) {
    if (member.id != id()) peers.push_back({member.raft_host, member.raft_port});
  }
  return peers;
}

// --- Bus ---

namespace {

struct BusReplyHead {
  bool handled = false;
  // Set if the request is refused: the newest generation of the caller's shard, as far as the
  // called node knows.
  uint64_t generation = 0;
  std::optional<Leadership> leader;

  static auto Fields(auto& h) { return std::tie(h.handled, h.generation, h.leader); }
};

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
  std::string_view method;
  Group from;
  // This field and the next are the receiver's shard and generation, as the sender knows them.
  ShardId shard = kNoShard;
  uint64_t generation = 0;
  std::optional<Address> sender;  // The sender's address, as its own directory lists it.

  bool CrossesShards() const { return shard != kNoShard && shard != from.shard; }
  static auto Fields(auto& h) {
    return std::tie(h.method, h.from, h.shard, h.generation, h.sender);
  }
};

Bus::Bus(raft::Calls* calls, const Self* self, std::function<Status()> check_serves)
    : rpc::Server([check = std::move(check_serves)](const rpc::Spec& method) {
        return method.Is(rpc::kNeedsCheckIn) ? check() : Status();
      }),
      calls_(*calls),
      self_(*self) {
  calls_.SetCallee(raft::CallService::kShards, this);
}

void Bus::Send(const Target& to, const rpc::Spec& method, std::string request,
               rpc::Done<std::string> done) {
  Try(to, method, std::make_shared<const std::string>(std::move(request)),
      [done = std::move(done)](Result<std::string> result, const Delivery&) {
        done(std::move(result));
      });
}

void Bus::Try(const Target& to, const rpc::Spec& method, std::shared_ptr<const std::string> request,
              Outcome done) {
  // A fenced node no longer receives ACL user changes, so it must not send requests to other nodes
  // on behalf of its clients.
  if (self_.fenced()) return done(Status(StatusCode::kConfig, "this node is fenced"), {});
  const Group own = self_.group();
  auto on_reply = [done = std::move(done), own, successor = successor_](raft::CallReply reply) {
    const bool unknown = reply.body.status().code() == StatusCode::kUnknownOutcome;
    const BusReplyHead head =
        Decode<BusReplyHead>(reply.head).value_or(BusReplyHead{unknown || reply.body.ok()});
    if (head.generation > own.generation) *successor = head.generation;
    done(std::move(reply.body), {head.handled, head.leader});
  };
  calls_.Call({.host = to.address.host,
               .port = to.address.port,
               .head = Encode(RequestHead{method.name, own, to.shard, GenerationOf(to.shard, self_),
                                          ListedAddress(self_)}),
               .body = std::move(request),
               .bulk = method.Is(rpc::kBulk),
               .timeout = method.timeout},
              std::move(on_reply));
}

Status Bus::Admit(const RequestHead& head, const rpc::Spec& method) const {
  const auto refusal = [](const std::string& why) {
    return Status(StatusCode::kConfig, "the called node " + why);
  };
  if (method.Is(rpc::kAnyCaller)) return {};
  const Group own = self_.group();
  if (own.cluster_id != head.from.cluster_id && head.shard != kNoShard && watch_)
    watch_(head.shard);
  if (own.cluster_id == 0) return refusal("is uninitialized");
  if (own.cluster_id != head.from.cluster_id) return refusal("belongs to another cluster");
  if (head.shard != kNoShard && head.shard != own.shard)
    return refusal("does not belong to " + ShardName(head.shard));
  // After a move, the stored address of a member may lead to a node of another shard.
  if (method.Is(rpc::kOwnShardOnly) && head.from.shard != own.shard)
    return refusal("does not belong to " + ShardName(head.from.shard));
  if (head.generation > own.generation) *successor_ = head.generation;
  if (head.generation > own.generation || self_.fenced()) return refusal("is fenced");
  if (head.from.generation < GenerationOf(head.from.shard, self_))
    return refusal("knows of a later recovery of this shard");
  return {};
}

void Bus::OnCall(std::string_view bytes, std::string body, Reply reply) {
  const std::optional<RequestHead> head = Decode<RequestHead>(bytes);
  if (!head) return reply({Status(StatusCode::kSerialization, "a request is malformed")});
  if (head->CrossesShards() && self_.state()->directory.shards.size() <= 1) {
    MutexLock lock(mu_);
    last_caller_ = head->sender;
  }
  const rpc::Spec* const method = Find(head->method);
  if (const Status admitted = Admit(*head, method != nullptr ? *method : rpc::Spec());
      !admitted.ok()) {
    const bool ours = head->from.cluster_id == self_.group().cluster_id;
    const uint64_t generation = ours ? GenerationOf(head->from.shard, self_) : 0;
    return reply({admitted, Encode(BusReplyHead{.generation = generation})});
  }
  BusReplyHead accepted = {.handled = method != nullptr};
  if (method != nullptr && method->Is(rpc::kLeaderOnly)) accepted.leader = self_.leadership();
  if (accepted.leader && accepted.leader->node != self_.id()) {
    return reply({Status(StatusCode::kNotLeader, "the called node does not lead"),
                  Encode(BusReplyHead{.leader = accepted.leader})});
  }
  Dispatch(head->method, /*from=*/0, std::move(body),
           [accepted, reply = std::move(reply)](Result<std::string> result) {
             reply({std::move(result), Encode(accepted)});
           });
}

std::optional<Address> Bus::LastCaller() const {
  MutexLock lock(mu_);
  return last_caller_;
}

RefusingBus::RefusingBus(raft::Calls* calls, Watch watch) : watch_(std::move(watch)) {
  calls->SetCallee(raft::CallService::kShards, this);
}

void RefusingBus::OnCall(std::string_view bytes, std::string /*body*/, Reply reply) {
  const std::optional<RequestHead> head = Decode<RequestHead>(bytes);
  if (head && head->CrossesShards()) watch_(head->from);
  reply({Status(StatusCode::kConfig, "the called node lacks cluster-enabled yes")});
}

// --- Router ---

namespace {

// The maximum number of nodes that one call tries. The shard's size does not bound this number,
// because redirects may name nodes that the directory does not list.
constexpr size_t kTriedNodesMax = 32;

}  // namespace

// The state of one call, which has one request in flight at a time.
struct Router::Search {
  ShardId shard = kNoShard;
  rpc::Spec method;
  std::shared_ptr<const std::string> request;
  int64_t deadline_ms = 0;
  rpc::Done<std::string> done;
  std::vector<Address> tried;
  Status error;  // the result if no further node can be tried
};

void Router::NoteLeader(ShardId shard, uint64_t node, uint64_t term) {
  Note(shard, {.node = node, .term = term});
}

void Router::Note(ShardId shard, const Leadership& leader) {
  if (leader.node == 0) return;
  const int64_t now_ms = NowMs();
  MutexLock lock(mu_);
  Route& route = routes_[shard];
  if (leader.term < route.leader.term && now_ms - route.noted_ms < kTermTrustedMs) return;
  if (leader.node != route.leader.node || leader.address.port != 0) route.leader = leader;
  route.leader.term = leader.term;
  route.noted_ms = now_ms;
}

void Router::NoteWhereabouts(std::span<const identity::Whereabouts> nodes) {
  MutexLock lock(mu_);
  introduced_.assign(nodes.begin(), nodes.end());
  introduced_ms_ = NowMs();
}

ShardInfo Router::Locate(ShardInfo shard) const {
  MutexLock lock(mu_);
  if (NowMs() - introduced_ms_ >= kIntroductionMs) return shard;
  for (const identity::Whereabouts& moved : introduced_) {
    if (moved.shard != shard.id || moved.generation < shard.generation) continue;
    const auto node = std::ranges::find(shard.nodes, moved.member.id, &NodeInfo::id);
    if (node != shard.nodes.end()) node->address = identity::AddressOf(moved.member);
  }
  return shard;
}

void Router::SetSilent(ShardId shard, std::optional<Address> node) {
  MutexLock lock(mu_);
  routes_[shard].silent = std::move(node);
}

std::optional<NodeInfo> Router::LeaderOf(ShardId shard) const {
  const std::shared_ptr<const ShardState> state = self_.state();
  const ShardInfo* const info = state->directory.Find(shard);
  if (info == nullptr || info->nodes.empty()) return std::nullopt;
  const NodeInfo* leader = nullptr;
  if (shard == state->id) {
    leader = info->FindNode(self_.leader());
  } else {
    MutexLock lock(mu_);
    if (const auto route = routes_.find(shard); route != routes_.end())
      leader = info->FindNode(route->second.leader.node);
  }
  return leader != nullptr ? *leader : info->nodes.front();
}

std::optional<NodeInfo> Router::OwnerOf(uint16_t slot) const {
  return LeaderOf(self_.state()->directory.slots.At(slot).owner);
}

void Router::Send(const ShardId& shard, const rpc::Spec& method, std::string request,
                  rpc::Done<std::string> done) {
  const std::shared_ptr<const ShardState> state = self_.state();
  const ShardInfo* const info = state->directory.Find(shard);
  const auto search = std::make_shared<Search>(Search{
      .shard = shard,
      .method = method,
      .request = std::make_shared<const std::string>(std::move(request)),
      .deadline_ms = NowMs() + method.timeout / 1ms,
      .done = std::move(done),
      .error = {StatusCode::kNotFound, "the directory has no shard " + std::to_string(shard)}});
  if (shard == self_.group().shard) {
    search->error = {StatusCode::kNotLeader, ShardName(shard) + " has no leader within reach"};
    return TryNext(search, self_.leadership().address);
  }
  TryNext(search, info != nullptr ? FirstChoice(Locate(*info)) : Address());
}

Address Router::FirstChoice(const ShardInfo& shard) const {
  MutexLock lock(mu_);
  const auto found = routes_.find(shard.id);
  if (found == routes_.end()) return {};
  const Route& route = found->second;
  if (route.silent) {
    const auto silent = std::ranges::find(shard.nodes, *route.silent, &NodeInfo::address);
    return shard.nodes.end() - silent < 2 ? Address() : (silent + 1)->address;
  }
  if (route.leader.address.port != 0) return route.leader.address;
  const NodeInfo* const leader = shard.FindNode(route.leader.node);
  return leader != nullptr ? leader->address : Address();
}

void Router::TryNext(const std::shared_ptr<Search>& search, Address choice) {
  const auto usable = [&](const Address& address) {
    return address.port != 0 && std::ranges::count(search->tried, address) == 0;
  };
  const std::shared_ptr<const ShardState> state = self_.state();
  const ShardInfo* const info = state->directory.Find(search->shard);
  if (!usable(choice) && info != nullptr) {
    const std::vector<NodeInfo> nodes = Locate(*info).nodes;
    const auto node = std::ranges::find_if(nodes, usable, &NodeInfo::address);
    if (node != nodes.end()) choice = node->address;
  }
  const int64_t left_ms = search->deadline_ms - NowMs();
  const bool exhausted =
      !search->tried.empty() && (left_ms <= 0 || search->tried.size() >= kTriedNodesMax);
  if (!usable(choice) || exhausted) return search->done(search->error);
  search->tried.push_back(choice);
  search->method.timeout = left_ms * 1ms;
  bus_.Try({choice, search->shard}, search->method, search->request,
           [this, search](Result<std::string> result, const Bus::Delivery& delivery) {
             OnOutcome(search, std::move(result), delivery);
           });
}

void Router::OnOutcome(const std::shared_ptr<Search>& search, Result<std::string> result,
                       const Bus::Delivery& delivery) {
  if (!delivery.leader) {
    if (result.status().code() == StatusCode::kBusy) return search->done(result.status());
    SetSilent(search->shard, search->tried.back());
    if (delivery.maybe_handled) return search->done(std::move(result));
    if (search->error.code() != StatusCode::kNotLeader) search->error = result.status();
    return TryNext(search, {});
  }
  SetSilent(search->shard, std::nullopt);
  Note(search->shard, *delivery.leader);
  if (delivery.maybe_handled) return search->done(std::move(result));
  search->error = {StatusCode::kNotLeader,
                   ShardName(search->shard) + " has no leader within reach"};
  TryNext(search, delivery.leader->address);
}

}  // namespace kiwi::shards
