// The messages of kQueryShard (docs/formats.md, "Search across shards"). Decoding
// trusts nothing, because the bytes come from other nodes.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/rpc/rpc.h"
#include "base/scheduler/priority.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/node/store.h"
#include "search/aggregate/execution.h"
#include "search/language/request.h"
#include "search/node/cursors.h"
#include "search/node/index.h"
#include "search/node/local_query.h"

namespace kiwi::search {

// The limit for one shard's hits and their fields, which travel in one message.
inline constexpr size_t kShardAnswerBytesMax = size_t{256} << 20;

struct ShardRequest {
  // The numbers are part of the wire format.
  enum class Kind : uint8_t { kSearch = 0, kInfo = 1, kDelete = 2, kPlan = 3 };
  // Caps TIMEOUT, because a node that fails cannot cancel its queries.
  static constexpr int64_t kTimeoutMsMax = 60'000;

  size_t ArgumentBytes() const;  // Returns the memory of `args`.
  bool Valid() const {
    return kind <= Kind::kPlan && plan <= PlanKind::kTagValues && timeout_ms >= 0 &&
           timeout_ms <= kTimeoutMsMax && priority >= scheduler::Priority::kHigh &&
           priority <= scheduler::Priority::kLow;
  }
  static auto Fields(auto& r) {
    return std::tie(r.kind, r.index, r.definition, r.timeout_ms, r.priority, r.args, r.actor,
                    r.cursor, r.notes_access, r.plan, r.id, r.reply_bytes_max);
  }

  Kind kind = Kind::kSearch;
  std::string index = {};
  uint64_t definition = 0;  // Index::checksum() on the client's node.
  int64_t timeout_ms = 0;
  scheduler::Priority priority = scheduler::Priority::kNormal;
  std::vector<std::string> args = {};  // For kSearch and kPlan: those after the index's name.
  shards::Actor actor = {};            // The user whose permissions the client's node has checked.
  uint64_t cursor = 0;                 // For kDelete: 0, or the cursor of the previous reply.
  bool notes_access = true;            // See QueryOptions.
  PlanKind plan = PlanKind::kAggregate;
  // Random, and equal in all requests of one command.
  uint64_t id = 0;
  uint64_t reply_bytes_max = 0;  // The largest encoded reply that the caller accepts.
};

// A shard sends a status instead of this reply if a later attempt may succeed. kNotFound then means
// that its definition of the index or of the user differs.
struct ShardReply {
  static auto Fields(auto& r) {
    return std::tie(r.slots, r.error, r.cursor, r.body, r.withheld_bytes);
  }

  shards::SlotSet slots = {};  // The slots whose keys the reply covers.
  std::string error = {};      // If set, the error for the client.
  uint64_t cursor = 0;         // Not 0 if a deletion has further steps.
  // The result of EncodeAnswer, or an encoded IndexInfo. For a plan, an encoded Table, or if it is
  // ranked, an encoded list with a result of EncodeAnswer for each search.
  std::string_view body = {};
  // If not 0, the real reply has this size, which exceeds `reply_bytes_max`. The shard keeps it for
  // a few seconds, so that a repeated request need not run again.
  uint64_t withheld_bytes = 0;
};

// The reply is an encoded ShardReply. It stays encoded, because it may be too large to copy on the
// transport's thread.
inline constexpr rpc::Method<ShardRequest, std::string> kQueryShard{"search.query", 60s,
                                                                    rpc::kLeaderOnly | rpc::kBulk};
// Ends the requests with this ShardRequest::id, and frees their withheld reply.
inline constexpr rpc::Method<uint64_t> kCancelQuery{"search.cancel", 5s,
                                                    rpc::kLeaderOnly | rpc::kBulk};
// Any node of the cursor's shard answers.
inline constexpr rpc::Method<CursorRequest, CursorPage> kReadShardCursor{"search.shard-cursor", 5s,
                                                                         rpc::kBulk};

// Encodes an answer that was made with QueryOptions::for_merging. Fails with the error for the
// client if it exceeds kShardAnswerBytesMax.
Result<std::string> EncodeAnswer(const Request& request, const Answer& answer);

// These merge replies whose slots do not overlap, and fail with the error for the client if one is
// malformed. MergeAnswers returns the page. The results stay in the reservation of `stop`.
Result<Answer> MergeAnswers(const Request& request, std::span<const ShardReply> replies,
                            StopCheck& stop);
Result<Table> MergeTables(const Plan& plan, std::span<const ShardReply> replies, size_t bytes_max,
                          StopCheck& stop);
Result<IndexInfo> MergeInfos(std::span<const ShardReply> replies);

}  // namespace kiwi::search
