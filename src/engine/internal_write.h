// Proposes the server's own writes, such as active expiry, DEBUG POPULATE and pieces of uploads.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::engine {

// Marks the calling thread as running a client's command, such as ACL SETUSER or MIGRATE. Within
// this scope, ExecuteInternalWrite attaches a raft::Guard to each write, so the write is skipped if
// the client's ACL user has changed.
class ClientWriteScope {
 public:
  // `recheck` is called if the client's ACL user has changed. It returns an error message to stop
  // the command, or an empty string to let it continue. `refusal` is called before the command's
  // first write, and returns the same. `shared` may be null. All arguments must outlive this
  // object.
  ClientWriteScope(const commands::SessionView& session, FunctionRef<std::string()> recheck,
                   FunctionRef<std::string()> refusal, commands::SharedView* shared)
      : session_(session),
        recheck_(recheck),
        refusal_(refusal),
        shared_(shared),
        outer_(std::exchange(current_, this)) {}
  ~ClientWriteScope() { current_ = outer_; }
  ClientWriteScope(const ClientWriteScope&) = delete;
  ClientWriteScope& operator=(const ClientWriteScope&) = delete;

  // Returns the calling thread's innermost scope, or null.
  static ClientWriteScope* Current() { return current_; }

  bool IsFor(const commands::SessionView& session) const { return &session == &session_; }
  const acl::AclUser& user() const { return session_.user(); }
  std::string Recheck() const { return recheck_(); }
  std::string Refusal() const { return log_index_ == 0 && !incomplete_ ? refusal_() : ""; }
  void NoteWrite(uint64_t log_index) { log_index_ = log_index; }
  // Returns the log index of the last write, or 0.
  uint64_t log_index() const { return log_index_; }
  void NoteUnknownOutcome() { outcome_unknown_ = true; }
  bool outcome_unknown() const { return outcome_unknown_; }

  // Returns the interface for changing ACL users, functions and settings on all shards, or null if
  // the cluster is not sharded.
  commands::SharedView* shared() const {
    return shared_ != nullptr && shared_->active() ? shared_ : nullptr;
  }
  void NoteSharedChange(std::string incomplete) { incomplete_ = std::move(incomplete); }
  bool made_shared_change() const { return incomplete_.has_value(); }
  // Returns an error message if the last change made through shared() did not reach all shards, and
  // otherwise an empty string. In that case the command's handler is still told that the change
  // succeeded, so that it does not roll back, and this error then replaces the handler's reply.
  std::string incomplete() const { return incomplete_.value_or(""); }

 private:
  static inline thread_local ClientWriteScope* current_ = nullptr;

  const commands::SessionView& session_;
  const FunctionRef<std::string()> recheck_;
  const FunctionRef<std::string()> refusal_;
  commands::SharedView* const shared_;
  ClientWriteScope* const outer_;
  uint64_t log_index_ = 0;
  bool outcome_unknown_ = false;
  std::optional<std::string> incomplete_;
};

struct WriteReply {
  std::string resp;    // The reply in RESP2.
  uint64_t count = 0;  // The value of a non-negative integer reply, or else 0.
};

// The result of an internal write. The message of an error is the text of its error reply, such as
// "ERR syntax error". The codes are:
//
//   kUnavailable         The proposal has failed, and the write has no effect.
//   kUnknownOutcome      No commit was seen, so the write may or may not take effect.
//   kFailedPrecondition  The user of the write's guard has changed, and the write has no effect.
//   kBusy                The command has replied TRYAGAIN.
//   kInvalidArgument     The command has replied with another error.
using WriteResult = Result<WriteReply>;

// Returns the reply or the error in RESP2, for a client.
std::string ToResp(const WriteResult& result);

// An InternalWrite owns itself. It calls `done` exactly once, on the thread that applies or fails
// it, and then deletes itself.
class InternalWrite final : public raft::Proposal {
 public:
  using Done = std::function<void(WriteResult result)>;

  // Proposes a write command; args[0] is its name in the command table. A write that is lost in a
  // leader change fails and is not retried, because the new leader decides for itself what to
  // write, such as which keys to expire. Call Node::Kick once after a series of calls.
  static void Propose(raft::Node& node, scheduler::Priority priority, int db,
                      const std::vector<std::string>& args, Done done);
  // Like Propose, for the removal of expired or evicted keys that take `bytes`. Up to
  // kFastRemovalBytesMax, it does not take the other writes of its entry from a net loop to a
  // worker.
  static constexpr uint64_t kFastRemovalBytesMax = 256 << 10;
  static void ProposeRemoval(raft::Node& node, scheduler::Priority priority, int db,
                             raft::ArgSpan args, uint64_t bytes, Done done);
  // Proposes a bulk write, which lets other writes go first. `growth` is the memory that it adds,
  // in bytes. Call Node::WakeLog once after a series of calls.
  static void ProposeBulk(raft::Node& node, scheduler::Priority priority, uint64_t growth,
                          const std::vector<std::string>& args, Done done);
  // Proposes a write that is skipped unless the client's ACL user still has the digest
  // `*user_digest`. If it is skipped, `*user_digest` is set to the current digest. Otherwise the
  // write reports its log index to `client`. Both pointers must stay valid until `done` is called.
  static void ProposeGuarded(raft::Node& node, int db, const std::vector<std::string>& args,
                             ClientWriteScope* client, uint64_t* user_digest, Done done);
  // Proposes a write for a client of another node. It is skipped unless `user` still has the digest
  // `user_digest`.
  static void ProposeForUser(raft::Node& node, const std::vector<std::string>& args,
                             const std::string& user, uint64_t user_digest, Done done);

  // --- for the applier ---
  int db() const { return db_; }
  std::vector<std::string_view> args() const;  // They point into records().
  std::optional<raft::Guard> guard() const;
  // Ends the write, which was applied in the entry at `log_index`. `reply` is in RESP2.
  void Applied(std::string reply, uint64_t log_index);
  // Completes a write that was skipped because its guard failed. `user_digest` is the ACL user's
  // current digest.
  void Skipped(uint64_t user_digest);

  // --- raft::Proposal ---
  std::string_view records() const override { return record_; }
  scheduler::Priority priority() const override { return priority_; }
  bool slow() const override { return slow_; }
  raft::Stripes stripes() const override { return stripes_; }
  bool has_client() const override { return false; }
  bool WantsRetry() const override { return retries_; }
  bool bulk() const override { return bulk_; }
  uint64_t growth() const override { return growth_; }
  void Failed(raft::ProposalError error) override;

 private:
  InternalWrite(scheduler::Priority priority, int db, raft::ArgSpan args, Done done);
  void Guard(const std::string& user, uint64_t digest);
  void Finish(WriteResult result);

  const scheduler::Priority priority_;
  const int db_;
  std::string record_;
  Done done_;
  std::optional<std::string> guard_user_;
  uint64_t guard_digest_ = 0;
  // Both null unless ProposeGuarded has set them.
  ClientWriteScope* client_ = nullptr;
  uint64_t* user_digest_ = nullptr;
  bool slow_ = true;
  raft::Stripes stripes_ = raft::kEveryStripe;
  bool retries_ = false;
  bool bulk_ = false;
  uint64_t growth_ = 0;
};

// Proposes a write and blocks until it has a result. Do not call this on a net loop. Returns an
// error if the calling thread holds stripe locks. In a sharded cluster, a client's change to ACL
// users, functions or settings is sent to the first shard instead (commands/core/server_view.h).
WriteResult ExecuteInternalWrite(raft::Node& node, int db, const std::vector<std::string>& args);
// Runs ExecuteInternalWrite in database 0. Any error becomes kUnavailable, without the prefix ERR.
Status ExecuteInternalChange(raft::Node& node, const std::vector<std::string>& args);

}  // namespace kiwi::engine
