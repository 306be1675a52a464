// Calls are requests with one reply each, between any nodes and tools that share a secret. They go to an
// address, and the ids of nodes and clusters play no part in them. See docs/formats.md, "Between nodes".
//
// The first call to an address opens a connection, which stays open until it has been idle for a while. A failed
// connection is not logged, and the next call tries again at once.
// Requests keep their order within a lane, and are never sent twice. Injected faults that name "any node" as
// one end also hit calls, except those of a node to its own announced address.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// The host defines both parts. They are separate so that nobody copies a large body to add a few bytes.
struct CallMessage {
  std::string head;
  std::string body;
};

enum class CallService : uint8_t { kIdentity, kShards };

struct CallRequest {
  std::string host;
  int port = 0;
  std::string head;
  std::shared_ptr<const std::string> body;  // It must not be null.
  bool bulk = false;                        // The request and its reply yield to other calls.
  int64_t timeout_ms = 0;
  CallService service = CallService::kShards;
  // The member of this node's group at that address, if any. An injected partition between the two fails the call.
  NodeId peer = kNoNode;
};

// Serves calls. The methods run on the transport's thread, and must not wait.
class Callee {
 public:
  // Any thread may call it, at most once. It does nothing once the connection or the transport is gone.
  using Reply = std::function<void(CallMessage)>;

  virtual ~Callee() = default;
  virtual void OnCall(CallMessage request, Reply reply) = 0;
};

class Calls {
 public:
  // If `sent` is false, the request has surely not reached a callee and never will.
  using Done = std::function<void(Result<CallMessage> reply, bool sent)>;

  virtual ~Calls() = default;

  // Call this before the transport starts. The callee must exist until the transport has stopped.
  virtual void SetCallee(CallService service, Callee* callee) = 0;
  // Calls `done` exactly once: on the transport's thread, in its Stop, or after that within this call. Any
  // thread may call. The errors are kBusy if too much is queued for the address, kConfig if a handshake fails or
  // the service has no callee, kInvalidArgument if the body is too long, and otherwise kNetwork.
  virtual void Call(CallRequest request, Done done) = 0;
};

}  // namespace kiwi::raft
