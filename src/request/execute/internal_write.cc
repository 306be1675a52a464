#include "request/execute/internal_write.h"

#include <chrono>
#include <utility>

#include "base/mutex.h"
#include "commands/cluster/shared_state.h"
#include "protocol/reply_check.h"
#include "request/admission/errors.h"
#include "request/thread_state.h"

namespace kiwi::request {

namespace {

// Calls `propose`, which must pass its argument to a new write, and returns the write's reply.
std::string AwaitReply(raft::Node& node, FunctionRef<void(InternalWrite::Done)> propose) {
  struct Outcome {
    Mutex mu;
    CondVar done;
    bool ready KIWI_GUARDED_BY(mu) = false;
    std::string reply KIWI_GUARDED_BY(mu);
  };
  auto outcome = std::make_shared<Outcome>();
  propose([outcome](std::string reply) {
    MutexLock lock(outcome->mu);
    outcome->reply = std::move(reply);
    outcome->ready = true;
    outcome->done.NotifyAll();
  });
  node.Kick(MayBlock::kYes);
  for (;;) {
    {
      MutexLock lock(outcome->mu);
      if (!outcome->ready) outcome->done.WaitFor(outcome->mu, std::chrono::milliseconds(1));
      if (outcome->ready) return outcome->reply;
    }
    // Apply here, because this may be the only worker.
    node.ApplyCommitted(MayBlock::kYes);
  }
}

// Passes a change of the shared state to the first shard, and returns its reply.
std::string ExecuteSharedChange(ClientWriteScope& client, const std::vector<std::string>& args) {
  constexpr int kAttemptsMax = 10;
  for (int attempt = 0; attempt < kAttemptsMax; ++attempt) {
    commands::SharedOutcome outcome = client.shared()->Change(
        {.args = args, .user = client.user().name, .user_digest = client.user().digest});
    client.NoteSharedChange(std::move(outcome.incomplete));
    if (IsUnknownOutcome(outcome.reply)) client.NoteUnknownOutcome();
    if (!outcome.reply.empty()) return outcome.reply;
    if (const std::string error = client.Recheck(); !error.empty()) return "-" + error + "\r\n";
  }
  return "-ERR nothing was changed, because this node's users are out of date\r\n";
}

}  // namespace

InternalWrite::InternalWrite(runtime::Priority priority, int db, std::vector<std::string> args,
                             Done done)
    : priority_(priority), db_(db), args_(std::move(args)), done_(std::move(done)) {
  const std::vector<std::string_view> views(args_.begin(), args_.end());
  raft::AppendCommand(static_cast<uint64_t>(db), views, &record_);
}

void InternalWrite::Propose(raft::Node& node, runtime::Priority priority, int db,
                            const std::vector<std::string>& args, Done done) {
  // Finish frees the write. The node always ends a proposal with ApplyLocal or Failed.
  auto write =
      std::unique_ptr<InternalWrite>(new InternalWrite(priority, db, args, std::move(done)));
  node.Propose(write.release());
}

void InternalWrite::ProposeBulk(raft::Node& node, runtime::Priority priority, uint64_t growth,
                                std::vector<std::string> args, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(priority, 0, std::move(args), std::move(done)));
  write->retries_ = true;
  write->bulk_ = true;
  write->growth_ = growth;
  node.Propose(write.release());
}

void InternalWrite::ProposeGuarded(raft::Node& node, int db, const std::vector<std::string>& args,
                                   ClientWriteScope* client, uint64_t* user_digest, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(runtime::Priority::kNormal, db, args, std::move(done)));
  write->client_ = client;
  write->user_digest_ = user_digest;
  write->Guard(client->user().name, *user_digest);
  node.Propose(write.release());
}

void InternalWrite::ProposeForUser(raft::Node& node, const std::vector<std::string>& args,
                                   const std::string& user, uint64_t user_digest, Done done) {
  auto write = std::unique_ptr<InternalWrite>(
      new InternalWrite(runtime::Priority::kNormal, 0, args, std::move(done)));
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

bool InternalWrite::ApplyLocal(Applier& applier, ApplyPosition& position) {
  if (guard_user_ && !GuardHolds({.user = *guard_user_, .digest = guard_digest_}, applier.records(),
                                 /*slots_version=*/0)) {
    if (client_ != nullptr) *user_digest_ = acl::UserDigest(applier.records(), *guard_user_);
    ++position.ordinal;
    Finish({});
    return true;
  }
  const std::vector<std::string_view> views(args_.begin(), args_.end());
  const commands::Command* command = commands::CommandTable::Get().Find(views);
  KIWI_CHECK(command != nullptr, "an internal write that the table does not know");
  std::string text;
  protocol::ReplyWriter reply(&text, 2);
  if (!applier.RunWrite(position, *command, views, db_, reply, nullptr)) return false;
  applier.EndRecord(nullptr);
  if (client_ != nullptr) client_->NoteWrite(position.access.log_index);
  Finish(std::move(text));
  return true;
}

void InternalWrite::Failed(raft::ProposalError error) {
  std::string text;
  protocol::ReplyWriter(&text, 2).Error(ProposalErrorText(error));
  Finish(std::move(text));
}

bool IsUnknownOutcome(std::string_view reply) {
  return reply.starts_with('-') &&
         reply.substr(1).starts_with(ProposalErrorText(raft::ProposalError::kUnknown));
}

bool IsFailedProposal(std::string_view reply) {
  if (!reply.starts_with('-')) return false;
  for (auto i = uint8_t{0}; i <= static_cast<uint8_t>(raft::ProposalError::kOutOfMemory); ++i) {
    if (reply.substr(1).starts_with(ProposalErrorText(raft::ProposalError{i}))) return true;
  }
  return false;
}

std::string ExecuteInternalWrite(raft::Node& node, int db, const std::vector<std::string>& args) {
  if (HoldsStripes()) return "-" + std::string(kNotInTransaction) + "\r\n";
  ClientWriteScope* const client = ClientWriteScope::Current();
  if (client == nullptr) {
    return AwaitReply(node, [&](InternalWrite::Done done) {
      InternalWrite::Propose(node, runtime::Priority::kNormal, db, args, std::move(done));
    });
  }
  if (client->shared() != nullptr && commands::IsSharedChange(args))
    return ExecuteSharedChange(*client, args);
  for (uint64_t digest = client->user().digest;;) {
    std::string reply = AwaitReply(node, [&](InternalWrite::Done done) {
      InternalWrite::ProposeGuarded(node, db, args, client, &digest, std::move(done));
    });
    if (IsUnknownOutcome(reply)) client->NoteUnknownOutcome();
    if (!reply.empty()) return reply;
    if (const std::string error = client->Recheck(); !error.empty()) return "-" + error + "\r\n";
  }
}

Status ExecuteInternalChange(raft::Node& node, const std::vector<std::string>& args) {
  const std::string reply = ExecuteInternalWrite(node, 0, args);
  std::string_view error = protocol::ErrorOf(reply);
  if (error.empty()) return {};
  if (error.starts_with("ERR ")) error.remove_prefix(4);
  return {StatusCode::kUnavailable, std::string(error)};
}

void InternalWrite::Finish(std::string reply) {
  const std::unique_ptr<InternalWrite> self(this);
  done_(std::move(reply));
}

}  // namespace kiwi::request
