#include "shard/node/router.h"

#include <algorithm>
#include <utility>
#include <vector>

namespace kiwi::shard {
namespace {

// Hints may name nodes that the directory lacks, so its size does not bound a search.
constexpr size_t kTriedNodesMax = 32;

}  // namespace

// One call of CallLeader, which has one request in flight at a time.
struct Router::Search {
  ShardId shard = kNoShard;
  Method method = {};
  std::shared_ptr<const std::string> request;
  int64_t deadline_ms = 0;
  Bus::Reply done;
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
  if (shard == self_.group().shard) {
    search->error = {StatusCode::kNotLeader, ShardName(shard) + " has no leader within reach"};
    return TryNext(search, self_.leadership().address);
  }
  TryNext(search, info != nullptr ? FirstChoice(*info) : Address());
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
    const auto node = std::ranges::find_if(info->nodes, usable, &NodeInfo::address);
    if (node != info->nodes.end()) choice = node->address;
  }
  const int64_t left_ms = search->deadline_ms - NowMs();
  const bool exhausted =
      !search->tried.empty() && (left_ms <= 0 || search->tried.size() >= kTriedNodesMax);
  if (!usable(choice) || exhausted) return search->done(search->error);
  search->tried.push_back(choice);
  bus_.Try(choice, search->shard, search->method, search->request, left_ms,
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

}  // namespace kiwi::shard
