#include "shard/node/router.h"

namespace kiwi::shard {

void Router::NoteLeader(ShardId shard, uint64_t node, uint64_t term) {
  MutexLock lock(mu_);
  Leader& known = leaders_[shard];
  if (term >= known.term) known = {.node = node, .term = term};
}

std::optional<NodeInfo> Router::LeaderOf(ShardId shard) const {
  const std::shared_ptr<const ShardState> state = store_.state();
  const ShardInfo* const info = state->directory.Find(shard);
  if (info == nullptr || info->nodes.empty()) return std::nullopt;
  const NodeInfo* leader = nullptr;
  if (shard == state->id) {
    leader = info->FindNode(node_.leader());
  } else {
    MutexLock lock(mu_);
    if (const auto known = leaders_.find(shard); known != leaders_.end())
      leader = info->FindNode(known->second.node);
  }
  return leader != nullptr ? *leader : info->nodes.front();
}

std::optional<NodeInfo> Router::OwnerOf(uint16_t slot) const {
  return LeaderOf(store_.state()->directory.slots.At(slot).owner);
}

void Router::HandleOnLeader(Method method, Bus::Handler handler) {
  bus_.Handle(method, std::move(handler));
}

void Router::CallLeader(ShardId shard, Method method, std::string request, int64_t timeout_ms,
                        Bus::Reply done) {
  const std::optional<NodeInfo> leader = LeaderOf(shard);
  if (!leader) return done(Status(StatusCode::kNotFound, "the directory has no such shard"));
  bus_.Call(leader->address, method, std::move(request), timeout_ms, std::move(done));
}

}  // namespace kiwi::shard
