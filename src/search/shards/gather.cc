#include "search/shards/gather.h"

#include <algorithm>
#include <utility>

#include "base/fields.h"

namespace kiwi::search {
namespace {

// The time in which a shard can report its own timeout, which has the more helpful message.
constexpr int64_t kShardReplySlackMs = 500;
// After so many restarts, the steps of a deletion no longer extend its deadline.
constexpr int kDeletionRestartsMax = 10;

}  // namespace

Gather::Gather(ShardRequest request, int64_t begin_ms)
    : request_(std::move(request)),
      timeout_ms_(std::min(request_.timeout_ms, ShardRequest::kTimeoutMsMax)),
      request_bytes_(request_.ArgumentBytes()),
      begin_ms_(begin_ms) {}

std::vector<Gather::Call> Gather::Advance(int64_t now_ms, const shards::Directory& directory,
                                          FunctionRef<uint64_t(shards::ShardId)> leader_of) {
  if (!outcome_ && Covered() == shards::SlotSet::All()) outcome_ = Status();
  // Each call has a copy of the request, and an encoded one.
  if (!outcome_ && !request_memory_.TryResize((1 + 2 * directory.shards.size()) * request_bytes_))
    Fail(std::string(QueryLacksMemory().message()));
  if (outcome_) return {};
  if (now_ms - begin_ms_ >= timeout_ms_) {
    if (std::ranges::all_of(shards_, [](const auto& entry) { return entry.second.call == 0; }))
      GiveUp(directory);
    return {};
  }

  const bool due = now_ms >= next_attempt_ms_;
  if (due) next_attempt_ms_ = now_ms + backoff_.NextMs();
  if (due && !FindMissing(directory)) {
    // All owners have replied, so slots have moved between their replies, or are moving still.
    if (deletes()) deleted_ = Covered();
    std::erase_if(shards_, [](const auto& entry) { return entry.second.reply.has_value(); });
    ++restarts_;
  }

  std::vector<Call> calls;
  for (const shards::ShardInfo& info : directory.shards) {
    Shard& shard = shards_[info.id];
    if (shard.reply || !(due || shard.continues)) continue;
    // A leader that hangs would use up the whole timeout, so its successor is asked too.
    const uint64_t leader = leader_of(info.id);
    if (shard.call != 0 && shard.leader == leader) continue;
    shard.call = ++last_call_;
    shard.leader = leader;
    shard.continues = false;
    request_.cursor = shard.cursor;
    request_.reply_bytes_max = shard.reply_bytes_max;
    request_.timeout_ms = std::min(timeout_ms_, begin_ms_ + timeout_ms_ - now_ms);
    calls.push_back({info.id, shard.call, request_, request_.timeout_ms + kShardReplySlackMs});
  }
  return calls;
}

void Gather::OnReply(shards::ShardId shard_id, uint64_t id, Result<std::string> bytes,
                     int64_t now_ms) {
  const auto found = shards_.find(shard_id);
  if (outcome_ || found == shards_.end() || found->second.call != id) return;
  Shard& shard = found->second;
  shard.call = 0;
  const std::optional<ShardReply> reply = bytes.ok() ? Decode<ShardReply>(*bytes) : std::nullopt;
  if (!reply) {
    mismatch_ = mismatch_ || bytes.status().code() == StatusCode::kNotFound;
    shard.error = bytes.ok() ? "its reply is malformed" : bytes.status().message();
    return;
  }
  if (!reply->error.empty()) return Fail(reply->error);
  // The transport copies a reply while it receives it.
  if (!shard.reply_memory.TryResize(std::max<uint64_t>(2 * reply->withheld_bytes, bytes->size()))) {
    shards_.clear();
    return Fail(std::string(QueryLacksMemory().message()));
  }
  if (reply->withheld_bytes != 0) {
    shard.reply_bytes_max = reply->withheld_bytes;
    shard.continues = true;
    return;
  }
  shard.slots = shard.slots & reply->slots;
  if (deletes() && reply->cursor != 0) {
    shard.cursor = reply->cursor;
    shard.continues = true;
    if (restarts_ < kDeletionRestartsMax) begin_ms_ = now_ms;
    return;
  }
  shard.reply = *std::move(bytes);
}

void Gather::Fail(std::string error) {
  if (!outcome_) outcome_ = Status(StatusCode::kUnavailable, std::move(error));
}

std::vector<ShardReply> Gather::replies() const {
  std::vector<ShardReply> replies;
  for (const auto& [id, shard] : shards_) {
    if (shard.reply && !shard.slots.empty())
      replies.push_back(Decode<ShardReply>(*shard.reply).value_or(ShardReply()));
  }
  return replies;
}

bool Gather::TakeMismatch() { return std::exchange(mismatch_, false); }

shards::SlotSet Gather::Covered() const {
  shards::SlotSet covered = deleted_;
  for (const auto& [id, shard] : shards_) {
    if (!shard.reply) continue;
    if (!deletes() && covered.Overlaps(shard.slots)) return {};
    covered = covered | shard.slots;
  }
  return covered;
}

std::optional<shards::ShardId> Gather::FindMissing(const shards::Directory& directory) const {
  for (const shards::SlotMap::Run& run : directory.slots.runs()) {
    const auto shard = shards_.find(run.owner);
    if (run.owner != shards::kNoShard && (shard == shards_.end() || !shard->second.reply))
      return run.owner;
  }
  return std::nullopt;
}

void Gather::GiveUp(const shards::Directory& directory) {
  std::string why = "some slots are being moved between shards";
  if (const std::optional<shards::ShardId> missing = FindMissing(directory)) {
    const std::string& error = shards_[*missing].error;
    why = shards::ShardName(*missing) + " has not answered in time" +
          (error.empty() ? "" : ": " + error);
  }
  Fail(deletes() ? "TRYAGAIN the index is not dropped, and only some of its documents may be "
                   "deleted, because " +
                       why
                 : "TRYAGAIN the result would be incomplete, because " + why);
}

}  // namespace kiwi::search
