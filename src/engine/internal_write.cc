#include "engine/internal_write.h"

#include <utility>

#include "base/check.h"
#include "base/numbers.h"
#include "base/runtime/future.h"
#include "commands/acl/users.h"
#include "commands/core/command.h"
#include "commands/shared_state.h"
#include "engine/errors.h"
#include "engine/thread_state.h"
#include "net/resp/reply_check.h"
#include "raft/node/node.h"

namespace kiwi::engine {

namespace {

std::vector<std::string_view> ViewsOf(const std::vector<std::string>& args) {
  return {args.begin(), args.end()};
}

Status StaleUserError() {
  return {StatusCode::kFailedPrecondition,
          "ERR nothing was changed, because this node's users are out of date"};
}

WriteResult ParseWriteReply(std::string resp) {
  if (const std::string_view error = resp::ErrorOf(resp); !error.empty()) {
    const bool transient = resp::ErrorCode(error) == "TRYAGAIN";
    return Status(transient ? StatusCode::kBusy : StatusCode::kInvalidArgument, std::string(error));
  }
  uint64_t count = 0;
  const bool is_count = resp.starts_with(':') &&
                        ParseUint64(std::string_view(resp).substr(1, resp.size() - 3), &count);
  return WriteReply{.resp = std::move(resp), .count = is_count ? count : 0};
}

// Sends a change to ACL users, functions or settings to the first shard. An empty reply means that
// the client's own ACL user has changed; its permissions are then rechecked before retrying.
WriteResult ExecuteSharedChange(ClientWriteScope& client, const std::vector<std::string>& args) {
  constexpr int kAttemptsMax = 10;
  for (int attempt = 0; attempt < kAttemptsMax; ++attempt) {
    commands::SharedOutcome outcome = client.shared()->Change(
        {.args = args, .user = client.user().name, .user_digest = client.user().digest});
    client.NoteSharedChange(std::move(outcome.incomplete));
    if (const std::string_view error = resp::ErrorOf(outcome.reply);
        resp::ErrorCode(error) == "UNKNOWN") {
      client.NoteUnknownOutcome();
      return Status(StatusCode::kUnknownOutcome, std::string(error));
    }
    if (!outcome.reply.empty()) return ParseWriteReply(std::move(outcome.reply));
    if (std::string error = client.Recheck(); !error.empty())
      return Status(StatusCode::kFailedPrecondition, std::move(error));
  }
  return StaleUserError();
}

}  // namespace

std::string ToResp(const WriteResult& result) {
  return result.ok() ? result->resp : "-" + std::string(result.status().message()) + "\r\n";
}

InternalWrite::InternalWrite(scheduler::Priority priority, int db, raft::ArgSpan args, Done done)
    : priority_(priority), db_(db), done_(std::move(done)) {
  raft::AppendCommand(static_cast<uint64_t>(db), args, &record_);
}

std::vector<std::string_view> InternalWrite::args() const {
  raft::RecordReader reader;
  std::string_view rest = record_;
  while (!rest.empty()) KIWI_CHECK(reader.Next(&rest), "an internal write is malformed");
  return reader.command().args;  // The command follows its guard.
}

void InternalWrite::Propose(raft::Node& node, scheduler::Priority priority, int db,
                            const std::vector<std::string>& args, Done done) {
  // The write deletes itself in Finish. That always happens, because the node completes every
  // proposal with Applied, Skipped or Failed.
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(priority, db, ViewsOf(args), std::move(done)));
  node.Propose(write.release());
}

void InternalWrite::ProposeRemoval(raft::Node& node, scheduler::Priority priority, int db,
                                   raft::ArgSpan args, uint64_t bytes, Done done) {
  auto write =
      std::unique_ptr<InternalWrite>(new InternalWrite(priority, db, args, std::move(done)));
  write->slow_ = bytes > kFastRemovalBytesMax;
  write->stripes_ =
      commands::CommandTable::Stripes(*commands::CommandTable::Get().Find(args), args).bits();
  node.Propose(write.release());
}

void InternalWrite::ProposeBulk(raft::Node& node, scheduler::Priority priority, uint64_t growth,
                                const std::vector<std::string>& args, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(priority, 0, ViewsOf(args), std::move(done)));
  write->retries_ = true;
  write->bulk_ = true;
  write->growth_ = growth;
  node.Propose(write.release());
}

void InternalWrite::ProposeGuarded(raft::Node& node, int db, const std::vector<std::string>& args,
                                   ClientWriteScope* client, uint64_t* user_digest, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(scheduler::Priority::kNormal, db, ViewsOf(args), std::move(done)));
  write->client_ = client;
  write->user_digest_ = user_digest;
  write->Guard(client->user().name, *user_digest);
  node.Propose(write.release());
}

void InternalWrite::ProposeForUser(raft::Node& node, const std::vector<std::string>& args,
                                   const std::string& user, uint64_t user_digest, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(scheduler::Priority::kNormal, 0, ViewsOf(args), std::move(done)));
  write->Guard(user, user_digest);
  node.Propose(write.release());
}

void InternalWrite::Guard(const std::string& user, uint64_t digest) {
  retries_ = true;
  guard_user_ = user;
  guard_digest_ = digest;
  std::string guard;
  raft::AppendGuard({.user = user, .digest = digest}, &guard);
  raft::SealGuard(&record_.insert(0, guard));
}

std::optional<raft::Guard> InternalWrite::guard() const {
  if (!guard_user_) return std::nullopt;
  return raft::Guard{.user = *guard_user_, .digest = guard_digest_};
}

void InternalWrite::Applied(std::string reply, uint64_t log_index) {
  if (client_ != nullptr) client_->NoteWrite(log_index);
  Finish(ParseWriteReply(std::move(reply)));
}

void InternalWrite::Skipped(uint64_t user_digest) {
  if (user_digest_ != nullptr) *user_digest_ = user_digest;
  Finish(StaleUserError());
}

void InternalWrite::Failed(raft::ProposalError error) {
  const bool unknown = error == raft::ProposalError::kUnknown;
  Finish(Status(unknown ? StatusCode::kUnknownOutcome : StatusCode::kUnavailable,
                std::string(ProposalErrorText(error))));
}

void InternalWrite::Finish(WriteResult result) {
  const std::unique_ptr<InternalWrite> self(this);
  done_(std::move(result));
}

WriteResult ExecuteInternalWrite(raft::Node& node, int db, const std::vector<std::string>& args) {
  if (HoldsStripes()) return Status(StatusCode::kInvalidArgument, std::string(kNotInTransaction));
  ClientWriteScope* const client = ClientWriteScope::Current();
  if (client == nullptr) {
    runtime::Future<WriteResult> written;
    InternalWrite::Propose(node, scheduler::Priority::kNormal, db, args, written.Completion());
    node.Kick(MayBlock::kYes);
    return written.Wait(node.runtime().Never());
  }
  if (std::string error = client->Refusal(); !error.empty())
    return Status(StatusCode::kUnavailable, std::move(error));
  if (client->shared() != nullptr && commands::IsSharedChange(args))
    return ExecuteSharedChange(*client, args);
  for (uint64_t digest = client->user().digest;;) {
    runtime::Future<WriteResult> written;
    InternalWrite::ProposeGuarded(node, db, args, client, &digest, written.Completion());
    node.Kick(MayBlock::kYes);
    WriteResult result = written.Wait(node.runtime().Never());  // The write refers to `digest`.
    if (result.status().code() == StatusCode::kUnknownOutcome) client->NoteUnknownOutcome();
    if (result.status().code() != StatusCode::kFailedPrecondition) return result;
    if (std::string error = client->Recheck(); !error.empty())
      return Status(StatusCode::kFailedPrecondition, std::move(error));
  }
}

Status ExecuteInternalChange(raft::Node& node, const std::vector<std::string>& args) {
  const WriteResult result = ExecuteInternalWrite(node, 0, args);
  if (result.ok()) return {};
  return {StatusCode::kUnavailable, std::string(resp::WithoutErrPrefix(result.status().message()))};
}

}  // namespace kiwi::engine
