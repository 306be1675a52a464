// Carries the identity methods over the Raft port. The server and kiwi-ctl both use it.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "raft/identity/protocol.h"
#include "raft/transport/calls.h"

namespace kiwi::membership {

// Thread-safe. A call may outlive the object.
class RemoteNodes final : public identity::Nodes {
 public:
  // `calls` must outlive the object. For `peer`, see raft::CallRequest.
  explicit RemoteNodes(raft::Calls* calls, raft::NodeId peer = raft::kNoNode)
      : calls_(*calls), peer_(peer) {}

  void Send(const Address& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override {
    calls_.Call({.host = to.host,
                 .port = to.port,
                 .head = std::string(method.name),
                 .body = std::make_shared<const std::string>(std::move(request)),
                 .timeout = method.timeout,
                 .service = raft::CallService::kIdentity,
                 .peer = peer_},
                [done = std::move(done)](raft::CallReply reply) { done(std::move(reply.body)); });
  }

 private:
  raft::Calls& calls_;
  const raft::NodeId peer_;
};

}  // namespace kiwi::membership
