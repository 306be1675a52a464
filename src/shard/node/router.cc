#include "shard/node/router.h"

#include <algorithm>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

// Hints may name nodes that the directory lacks, so its size does not bound a search.
constexpr size_t kTriedNodesMax = 32;

// It follows the handler's result or error message, so that these need not move, and ends with its length.
struct RouterTrailer {
  bool handled = false;  // It is false if the node does not lead.
  StatusCode code = StatusCode::kOk;
  Leadership leader;

  static auto Fields(auto& t) { return std::tie(t.handled, t.code, t.leader); }
};

std::string WithTrailer(std::string body, const RouterTrailer& trailer) {
  const std::string encoded = Encode(trailer);
  body += encoded;
  PutFixed(&body, static_cast<uint32_t>(encoded.size()));
  return body;
}

std::optional<RouterTrailer> TakeTrailer(std::string* body) {
  uint32_t bytes = 0;
  if (body->size() < sizeof bytes) return std::nullopt;
  const size_t end = body->size() - sizeof bytes;
  std::string_view length = std::string_view(*body).substr(end);
  if (!GetFixed(&length, &bytes) || bytes > end) return std::nullopt;
  auto trailer = Decode<RouterTrailer>(std::string_view(*body).substr(end - bytes, bytes));
  body->resize(end - bytes);
  return trailer;
}

}  // namespace

// One call of CallLeader. It has one request on its way at a time.
struct Router::Search {
  ShardId shard = kNoShard;
  Method method = {};
  std::shared_ptr<const std::string> request;
  int64_t deadline_ms = 0;
  Bus::Reply done;
  std::vector<Address> tried;
  Status error;  // The call ends with this error if no further node can be tried.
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

void Router::HandleOnLeader(Method method, Bus::Handler handler) {
  bus_.Handle(method, [this, handler = std::move(handler)](std::string request, Bus::Reply reply) {
    const Leadership leader = self_.leadership();
    if (leader.node != self_.id()) return reply(WithTrailer({}, {.leader = leader}));
    handler(std::move(request), [leader, reply = std::move(reply)](Result<std::string> result) {
      const Status status = result.status();
      reply(WithTrailer(status.ok() ? *std::move(result) : std::string(status.message()),
                        {.handled = true, .code = status.code(), .leader = leader}));
    });
  });
}

void Router::CallLeader(ShardId shard, Method method, std::string request, int64_t timeout_ms,
                        Bus::Reply done) {
  const std::shared_ptr<const ShardState> state = self_.state();
  const ShardInfo* const info = state->directory.Find(shard);
  const auto search = std::make_shared<Search>(Search{
      .shard = shard,
      .method = method,
      .request = std::make_shared<const std::string>(std::move(request)),
      .deadline_ms = NowMs() + timeout_ms,
      .done = std::move(done),
      .error = {StatusCode::kNotFound, "the directory has no shard " + std::to_string(shard)}});
  TryNext(search, info != nullptr ? FirstChoice(*info, shard == state->id) : Address());
}

Address Router::FirstChoice(const ShardInfo& shard, bool own) const {
  if (own) return self_.leadership().address;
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
    const auto node = std::ranges::find_if(info->nodes, usable, &NodeInfo::address);
    if (node != info->nodes.end()) choice = node->address;
  }
  const int64_t left_ms = search->deadline_ms - NowMs();
  const bool exhausted =
      !search->tried.empty() && (left_ms <= 0 || search->tried.size() >= kTriedNodesMax);
  if (!usable(choice) || exhausted) return search->done(search->error);
  search->tried.push_back(choice);
  bus_.Try(choice, search->shard, search->method, search->request, left_ms,
           [this, search](Result<std::string> result, bool maybe_handled) {
             OnOutcome(search, std::move(result), maybe_handled);
           });
}

void Router::OnOutcome(const std::shared_ptr<Search>& search, Result<std::string> result,
                       bool maybe_handled) {
  if (!result.ok()) {
    if (result.status().code() == StatusCode::kBusy) return search->done(result.status());
    SetSilent(search->shard, search->tried.back());
    if (maybe_handled) return search->done(result.status());
    if (search->error.code() != StatusCode::kNotLeader) search->error = result.status();
    return TryNext(search, {});
  }
  const std::optional<RouterTrailer> trailer = TakeTrailer(&*result);
  if (!trailer) return search->done(Status(StatusCode::kSerialization, "a reply is malformed"));
  SetSilent(search->shard, std::nullopt);
  Note(search->shard, trailer->leader);
  if (!trailer->handled) {
    search->error = {StatusCode::kNotLeader,
                     ShardName(search->shard) + " has no leader within reach"};
    return TryNext(search, trailer->leader.address);
  }
  if (trailer->code == StatusCode::kOk) return search->done(std::move(result));
  search->done(RemoteError(trailer->code, *std::move(result)));
}

}  // namespace kiwi::shard
