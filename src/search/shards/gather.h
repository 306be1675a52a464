// Decides which shards to ask, and when their replies are a complete answer.
//
// The directory only says whom to ask, because it may be outdated. Each reply names the slots that
// its shard served at a moment after the command had arrived. Any set of replies that covers every
// slot exactly once is therefore a correct answer, even if the replies belong to different
// attempts. A deletion may visit a slot twice, so its coverage adds up over all attempts.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/memory_account.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"
#include "search/shards/messages.h"

namespace kiwi::search {

// The state of one command. It does no I/O, and times are monotonic milliseconds. Not thread-safe.
class Gather {
 public:
  struct Call {
    shards::ShardId shard = shards::kNoShard;
    uint64_t id = 0;  // For OnReply.
    ShardRequest request;
    int64_t timeout_ms = 0;
  };

  // `request.timeout_ms` counts from `begin_ms`. For a deletion, it counts from the latest step.
  // The command fails if the memory account has no room for its arguments or its replies.
  Gather(ShardRequest request, int64_t begin_ms);
  Gather(const Gather&) = delete;
  Gather& operator=(const Gather&) = delete;

  ShardRequest& request() { return request_; }
  // Sets outcome() if the command has ended, and otherwise returns the calls that are due. Each of
  // them must be answered by OnReply within its timeout.
  std::vector<Call> Advance(int64_t now_ms, const shards::Directory& directory,
                            FunctionRef<uint64_t(shards::ShardId)> leader_of);
  void OnReply(shards::ShardId shard, uint64_t id, Result<std::string> bytes, int64_t now_ms);
  // Sets the outcome, unless there is one. `error` is the reply for the client.
  void Fail(std::string error);

  // Unset until the command has ended. It never changes afterwards, and neither do the replies.
  const std::optional<Status>& outcome() const { return outcome_; }
  // The results point into this object.
  std::vector<ShardReply> replies() const;
  // Returns true, once, if a shard has disagreed about the index or the user. The command must then
  // be checked again, because the index may be gone.
  bool TakeMismatch();

 private:
  struct Shard {
    uint64_t call = 0;    // The id of the call in flight, or 0.
    uint64_t leader = 0;  // The node that was believed to lead when that call was sent.
    uint64_t cursor = 0;
    bool continues = false;                          // The next call is due at once.
    shards::SlotSet slots = shards::SlotSet::All();  // Covered by all steps so far.
    std::optional<std::string> reply = {};
    std::string error = {};
    uint64_t reply_bytes_max = 64 << 10;  // A larger reply is reserved before it is sent.
    memory::Reservation reply_memory{memory::Use::kQueries};
  };

  bool deletes() const { return request_.kind == ShardRequest::Kind::kDelete; }
  // Returns the slots that the replies cover, or none if a read has covered a slot twice.
  shards::SlotSet Covered() const;
  // Returns a shard that has slots according to `directory`, and has not replied.
  std::optional<shards::ShardId> FindMissing(const shards::Directory& directory) const;
  void GiveUp(const shards::Directory& directory);

  ShardRequest request_;
  const int64_t timeout_ms_;
  const size_t request_bytes_;
  memory::Reservation request_memory_{memory::Use::kQueries};
  int64_t begin_ms_;
  int64_t next_attempt_ms_ = 0;
  runtime::Backoff backoff_{10ms, 200ms};
  int restarts_ = 0;
  uint64_t last_call_ = 0;
  std::map<shards::ShardId, Shard> shards_;
  shards::SlotSet deleted_;  // The slots that a deletion has covered before its last restart.
  bool mismatch_ = false;
  std::optional<Status> outcome_;
};

}  // namespace kiwi::search
