#include "shard/shared/change_forwarder.h"

#include <spdlog/fmt/fmt.h>

#include <string_view>

#include "protocol/reply_writer.h"
#include "request/admission/errors.h"
#include "shard/shared/messages.h"

namespace kiwi::shard {
namespace {

// Long enough for an election.
constexpr int64_t kPatienceMs = 4000;
constexpr int64_t kQuestionTimeoutMs = 1000;
constexpr int64_t kQuestionPauseMsMax = 50;
constexpr int64_t kChangeTimeoutMs = 10'000;

commands::SharedOutcome FailedChange(std::string_view error) {
  commands::SharedOutcome outcome;
  protocol::ReplyWriter(&outcome.reply, 2).Error(error);
  return outcome;
}

}  // namespace

commands::SharedOutcome ChangeForwarder::Change(const commands::SharedChange& change) {
  // A change that gets no reply has an unknown outcome, so it is sent only to a leader that has just answered.
  if (const Status reached = AwaitFirstShard(); !reached.ok()) {
    return FailedChange(fmt::format(
        "ERR nothing was changed, because shard 1, which holds users, functions and settings, "
        "cannot be reached: {}",
        reached.message()));
  }
  const Result<SharedChangeReply> applied =
      DecodeMessage<SharedChangeReply>(local_.waiter->CallLeader(kFirstShard, Method::kSharedChange,
                                                                 Encode(change), kChangeTimeoutMs));
  if (!applied.ok()) {
    const StatusCode code = applied.status().code();
    if (code == StatusCode::kNetwork || code == StatusCode::kSerialization ||
        code == StatusCode::kUnavailable) {
      return FailedChange(request::ProposalErrorText(raft::ProposalError::kUnknown));
    }
    return FailedChange(fmt::format("ERR nothing was changed: {}", applied.status().message()));
  }
  if (applied->reply.starts_with('-')) return {.reply = applied->reply, .incomplete = {}};
  if (applied->reply.empty()) {
    if (AwaitOwnNode(applied->version)) return {};
    return FailedChange("ERR nothing was changed, because this node's users are out of date");
  }

  std::string lacking = AwaitShards(applied->version);
  if (lacking.empty() && !AwaitOwnNode(applied->version)) lacking = "this node";
  if (lacking.empty()) return {.reply = applied->reply, .incomplete = {}};
  return {.reply = applied->reply,
          .incomplete =
              "ERR the change is stored and will reach all shards, but is not yet "
              "confirmed by " +
              lacking};
}

Status ChangeForwarder::AwaitFirstShard() {
  Status status;
  local_.waiter->Poll(kPatienceMs, kQuestionPauseMsMax, [&] {
    const Result<std::vector<ShardId>> answer = AskLacking(0);
    status = answer.ok() ? Status() : answer.status();
    return status.ok();
  });
  return status;
}

std::string ChangeForwarder::AwaitShards(uint64_t version) {
  const auto state = local_.store->state();
  std::vector<ShardId> lacking;
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id != kFirstShard) lacking.push_back(shard.id);
  }
  local_.waiter->Poll(kPatienceMs, kQuestionPauseMsMax, [&] {
    if (const auto answer = AskLacking(version); answer.ok()) lacking = *answer;
    return lacking.empty();
  });
  if (lacking.empty()) return {};
  return fmt::format("shard{} {}", lacking.size() > 1 ? "s" : "", fmt::join(lacking, ", "));
}

bool ChangeForwarder::AwaitOwnNode(uint64_t version) {
  return local_.waiter->Poll(kPatienceMs, 1,
                             [&] { return local_.store->users_version() >= version; });
}

Result<std::vector<ShardId>> ChangeForwarder::AskLacking(uint64_t version) {
  return DecodeMessage<std::vector<ShardId>>(local_.waiter->CallLeader(
      kFirstShard, Method::kSharedLacking, Encode(version), kQuestionTimeoutMs));
}

}  // namespace kiwi::shard
