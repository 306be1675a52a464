// A write that the server itself proposes: active expiry, DEBUG POPULATE, pieces of uploads.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/node/node.h"
#include "request/apply/applier.h"

namespace kiwi::request {

// Owns itself: done() is called exactly once, on the applying thread, then it is gone.
class InternalWrite final : public LocalProposal {
 public:
  // reply: the command's, in RESP2; an error reply if it was never proposed, or its outcome is not
  // known.
  using Done = std::function<void(std::string reply)>;

  // The command is a write of the table; args[0] is its name. Node::Kick once after a round of them.
  static void Propose(raft::Node& node, runtime::Priority priority, int db,
                      const std::vector<std::string>& args, Done done);
  // Proposes a write that adds `growth` bytes and gives way to others. Call Node::WakeLog once after a round of them.
  static void ProposeBulk(raft::Node& node, runtime::Priority priority, uint64_t growth,
                          std::vector<std::string> args, Done done);

  std::string_view records() const override { return record_; }
  runtime::Priority priority() const override { return priority_; }
  bool slow() const override { return true; }
  bool has_client() const override { return false; }
  bool bulk() const override { return bulk_; }
  uint64_t growth() const override { return growth_; }
  void Failed(raft::ProposalError error) override;
  bool ApplyLocal(Applier& applier, ApplyPosition& position) override;

 private:
  InternalWrite(runtime::Priority priority, int db, std::vector<std::string> args, Done done);
  void Finish(std::string reply);

  const runtime::Priority priority_;
  const int db_;
  const std::vector<std::string> args_;
  std::string record_;
  Done done_;
  bool bulk_ = false;
  uint64_t growth_ = 0;
};

// Proposes one and waits for its reply. Not on a net loop. A thread that holds stripe locks is refused.
std::string ExecuteInternalWrite(raft::Node& node, int db, const std::vector<std::string>& args);

}  // namespace kiwi::request
