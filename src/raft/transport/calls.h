// A call is a request with one reply, between any nodes or tools that share a secret. It is sent to
// a network address, regardless of node and cluster ids. See docs/formats.md, "Between nodes".
//
// The first call to an address opens a connection, which stays open until it has been idle for a
// while. A connection failure is not logged, and the next call reconnects at once. Requests with
// the same value of `bulk` keep their order, and none is sent twice. Injected faults that apply to
// "any node" also affect calls, except for a node's calls to its own announced address.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// The transport treats heads and bodies as opaque. They are separate strings, so that adding a
// small head does not copy a large body.
struct CallReply {
  Result<std::string> body;
  std::string head = {};  // Empty if the error is the transport's own.
};

enum class CallService : uint8_t { kIdentity, kShards };

struct CallRequest {
  std::string host;
  int port = 0;
  std::string head;
  std::shared_ptr<const std::string> body;  // must not be null
  bool bulk = false;                        // Sends the request and its reply with low priority.
  std::chrono::nanoseconds timeout = {};
  CallService service = CallService::kShards;
  // The id of the callee, if it is a member of this node's cluster. An injected partition between
  // this node and `peer` then fails the call.
  NodeId peer = kNoNode;
};

// Serves calls. The methods run on the transport's thread, and must not wait.
class Callee {
 public:
  // Sends the reply. Call at most once, from any thread. Does nothing if the connection or the
  // transport is gone.
  using Reply = std::function<void(CallReply)>;

  virtual ~Callee() = default;
  virtual void OnCall(std::string_view head, std::string body, Reply reply) = 0;
};

class Calls {
 public:
  using Done = std::function<void(CallReply)>;

  virtual ~Calls() = default;

  // Call before the transport starts. The callee must live until the transport has stopped.
  virtual void SetCallee(CallService service, Callee* callee) = 0;
  // Sends a request; thread-safe. Calls `done` exactly once: on the transport's thread, during the
  // transport's Stop, or inline if the transport has already stopped. Fails with kUnknownOutcome
  // once the request has been sent. Before that, it fails with kBusy if too much is queued for the
  // address, kConfig if a handshake fails or the service has no callee, kInvalidArgument if the
  // body is too long, and otherwise kNetwork.
  virtual void Call(CallRequest request, Done done) = 0;
};

}  // namespace kiwi::raft
