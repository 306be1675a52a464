#include "shard/core/directory.h"

#include <utility>

namespace kiwi::shard {

void Directory::Put(ShardInfo shard) {
  const auto at = std::ranges::lower_bound(shards, shard.id, {}, &ShardInfo::id);
  if (at == shards.end() || at->id != shard.id) {
    shards.insert(at, std::move(shard));
  } else {
    shard.draining = at->draining;
    *at = std::move(shard);
  }
}

void Directory::Merge(Directory other) {
  if (other.version > version) std::swap(*this, other);
  slots.Merge(other.slots);
  for (ShardInfo& shard : other.shards) {
    const ShardInfo* const listed = Find(shard.id);
    if (listed != nullptr ? shard.generation > listed->generation : shard.id > last_id)
      Put(std::move(shard));
  }
  last_id = std::max(last_id, other.last_id);
}

}  // namespace kiwi::shard
