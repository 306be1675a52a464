// Helpers that the sorted set commands and the geospatial commands share.
#pragma once

#include <cstddef>
#include <span>
#include <string_view>
#include <utility>

#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::commands {

// Replies with a member, and optionally its score: flat in RESP2, and as a pair in RESP3.
inline void ReplyMember(resp::ReplyWriter& reply, const keyspace::ScoredMember& item,
                        bool with_score) {
  if (with_score && reply.resp3()) reply.Array(2);
  reply.Bulk(item.member);
  if (with_score) reply.Double(item.score);
}
inline void ReplyMemberCount(resp::ReplyWriter& reply, size_t count, bool with_scores) {
  reply.Array(with_scores && !reply.resp3() ? 2 * count : count);
}

// The options of ZADD and GEOADD.
struct AddOptions {
  bool only_new = false;       // NX
  bool only_existing = false;  // XX
  bool only_greater = false;   // GT
  bool only_less = false;      // LT
  bool count_changed = false;  // CH
  bool increment = false;      // INCR
};
// Adds the members to the sorted set at args[1] or updates their scores, and replies.
void AddMembers(Context& ctx, const AddOptions& options,
                std::span<const keyspace::ScoredMember> items);
// A helper for NoOp::answer. If AddMembers would change nothing, writes the reply that it would
// give and returns true.
bool AddsNothing(Context& ctx, const AddOptions& options,
                 std::span<const keyspace::ScoredMember> items);

// Returns the cost of storing these members with their scores.
template <typename Items>
Cost CostOfMembers(const Items& items) {
  Cost cost;
  for (const auto& [member, score] : items) {
    cost.work += kElementWork + CopyWork(member.size());
    cost.growth += ElementGrowth(member.size());
  }
  return cost;
}

// Stores `items` as a new sorted set at `key`, and replies with the number of items. The items must
// not point into the key's old value.
template <typename Items>
void StoreMembers(Context& ctx, std::string_view key, const Items& items) {
  ctx.db.Delete(key);
  if (!items.empty()) {
    keyspace::ZsetWriter target(ctx.db, key);
    for (const auto& [member, score] : items) target.Set(member, score);
  }
  ctx.reply.Integer(static_cast<int64_t>(items.size()));
}

}  // namespace kiwi::commands
