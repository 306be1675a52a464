// Sends the requests of raft/identity/protocol.h over the raft port. The server and kiwi-ctl both
// use it.
#pragma once

#include <atomic>
#include <functional>
#include <span>
#include <string>
#include <vector>

#include "raft/identity/protocol.h"
#include "raft/transport/calls.h"

namespace kiwi::membership {

// Thread-safe.
class RemoteNodes final : public identity::Nodes {
 public:
  // The pointers must outlive the object. Once `*stopping` is true, waiting calls return kAborted.
  explicit RemoteNodes(raft::Calls* calls, const std::atomic<bool>* stopping = nullptr)
      : calls_(calls), stopping_(stopping) {}

  std::vector<Result<std::string>> CallEach(std::span<const Address> addresses,
                                            const identity::Request& request) override;
  // Sends a request without waiting for the reply. `done` is invoked under the same rules as in
  // Calls::Call. `peer` is the id of the member at address `to`, or kNoNode.
  void Send(const Address& to, raft::NodeId peer, const identity::Request& request,
            std::function<void(Result<std::string>)> done);

 private:
  raft::Calls* const calls_;
  const std::atomic<bool>* const stopping_;
};

// Wraps the result of an identity request in the message that RemoteNodes expects as a reply.
raft::CallMessage EncodeIdentityReply(Result<std::string> reply);

}  // namespace kiwi::membership
