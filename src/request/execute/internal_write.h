// Proposes the server's own writes, such as active expiry, DEBUG POPULATE and pieces of uploads.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "raft/node/node.h"
#include "request/apply/applier.h"
#include "request/execute/client_write_scope.h"

namespace kiwi::request {

// An InternalWrite owns itself. It calls `done` exactly once, on the thread that applies or fails
// it, and then deletes itself.
class InternalWrite final : public LocalProposal {
 public:
  // `reply` is the command's reply in RESP2. It is an error reply if the proposal failed or its
  // outcome is unknown.
  using Done = std::function<void(std::string reply)>;

  // Proposes a write command of the command table, whose name is args[0]. It fails if it is lost with a leader,
  // because the new leader decides such writes anew. Call Node::Kick once after a series of calls.
  static void Propose(raft::Node& node, runtime::Priority priority, int db,
                      const std::vector<std::string>& args, Done done);
  // Proposes a write that adds `growth` bytes and yields to other writes. Call Node::WakeLog once
  // after a series of calls.
  static void ProposeBulk(raft::Node& node, runtime::Priority priority, uint64_t growth,
                          std::vector<std::string> args, Done done);
  // Proposes a write behind a guard. If the user has changed, the write has no effect: the reply is
  // empty, and `*user_digest`, which must live until then, is set to the user's present digest.
  // Otherwise the write reports its log index to `client`, which must also live until then.
  static void ProposeGuarded(raft::Node& node, int db, const std::vector<std::string>& args,
                             ClientWriteScope* client, uint64_t* user_digest, Done done);
  // Proposes a write for the client of another node. If the user's record has another digest, the write has
  // no effect and the reply is empty.
  static void ProposeForUser(raft::Node& node, const std::vector<std::string>& args,
                             const std::string& user, uint64_t user_digest, Done done);

  std::string_view records() const override { return record_; }
  runtime::Priority priority() const override { return priority_; }
  bool slow() const override { return true; }
  bool has_client() const override { return false; }
  bool WantsRetry() const override { return retries_; }
  bool bulk() const override { return bulk_; }
  uint64_t growth() const override { return growth_; }
  void Failed(raft::ProposalError error) override;
  bool ApplyLocal(Applier& applier, ApplyPosition& position) override;

 private:
  InternalWrite(runtime::Priority priority, int db, std::vector<std::string> args, Done done);
  void Guard(const std::string& user, uint64_t digest);
  void Finish(std::string reply);

  const runtime::Priority priority_;
  const int db_;
  const std::vector<std::string> args_;
  std::string record_;
  Done done_;
  std::optional<std::string> guard_user_;
  uint64_t guard_digest_ = 0;
  ClientWriteScope* client_ =
      nullptr;  // Both pointers are null unless ProposeGuarded has set them.
  uint64_t* user_digest_ = nullptr;
  bool retries_ = false;
  bool bulk_ = false;
  uint64_t growth_ = 0;
};

// Returns true if the reply of an InternalWrite says that the write may or may not have taken effect.
bool IsUnknownOutcome(std::string_view reply);

// Returns true if the reply comes from a proposal that failed, and not from the command.
bool IsFailedProposal(std::string_view reply);

// Proposes a write and blocks until it can return the RESP2 reply. Do not call this on a net loop.
// A thread that holds stripe locks gets an error reply. In a sharded cluster, a client's change of users,
// functions or settings goes to the first shard instead (commands/views/shared_view.h).
std::string ExecuteInternalWrite(raft::Node& node, int db, const std::vector<std::string>& args);
// Runs ExecuteInternalWrite in database 0. An error reply becomes kUnavailable, without its "ERR ".
Status ExecuteInternalChange(raft::Node& node, const std::vector<std::string>& args);

}  // namespace kiwi::request
