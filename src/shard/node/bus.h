// Carries requests and their replies between the nodes of different shards. It uses the raft.port, so the
// nodes prove raft.secret to each other, and use TLS if the members of a cluster do.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "raft/transport/calls.h"
#include "shard/core/directory.h"
#include "shard/node/self.h"

namespace kiwi::shard {

// The numbers are part of the wire format.
enum class Method : uint8_t {
  // shard/directory uses 1 to 9.
  kInvite = 1,  // A node accepts it from outside its deployment.
  kReport = 2,
  kAnnounce = 3,
  kAdminister = 4,
  kForget = 5,
  // shard/migration uses 10 to 19.
  kMigrationStep = 10,
  kMigrationChunk = 11,  // It travels in the lane for bulk data.
  // shard/publish uses 20.
  kPublish = 20,
  // shard/shared uses 21 to 29.
  kSharedChange = 21,
  kSharedLacking = 22,
  kSharedCopy = 23,
  // shard/balancer uses 30 to 39.
  kBalancerRequest = 30,
  kBalancerAction = 31,
  kSlotSizes = 32,
  kSpareState = 33,  // A node accepts it from outside its deployment.
  kScore = 34,
};

// The class is thread-safe. Handlers and callbacks run on the transport's thread or within Call, so they must
// not wait.
class Bus final : private raft::Callee {
 public:
  // An error reaches the caller with its code and its message.
  using Reply = std::function<void(Result<std::string>)>;
  // A handler calls `reply` at most once, on any thread, at once or later, even after the bus is gone.
  using Handler = std::function<void(std::string request, Reply reply)>;
  // If `maybe_handled` is false, no handler has got the request, and none ever will.
  using Outcome = std::function<void(Result<std::string>, bool maybe_handled)>;

  enum class Access : uint8_t {
    kDeployment,  // Both nodes must belong to the same deployment.
    kOpen,        // Any node that knows raft.secret may call.
  };

  // Create the bus before the transport starts, and destroy it after that has stopped. The pointers must
  // outlive it.
  Bus(raft::Calls* calls, const Self* self);

  // Call this before the server starts.
  void Handle(Method method, Handler handler, Access access = Access::kDeployment);
  // Sets a function that is called for each request that arrives, even a refused one. It must not wait. Call this
  // before the server starts.
  void Watch(std::function<void()> on_request) { on_request_ = std::move(on_request); }
  // Sends a request to a node, which may be this one, and calls `done` exactly once. Requests of one method
  // to one address arrive in order. The bus's own errors are kBusy if too much is queued for the address,
  // kConfig if the node refuses this one or belongs to another deployment, or if this one was removed, and kNetwork
  // if no reply has come in time or the connection has failed. After kNetwork, the request may have arrived.
  void Call(const Address& to, Method method, std::string request, int64_t timeout_ms, Reply done);
  // Works like Call for callers that try several nodes. The request is not copied. A node that does not
  // belong to `shard` refuses it with kConfig, unless that is kNoShard.
  void Try(const Address& to, ShardId shard, Method method,
           std::shared_ptr<const std::string> request, int64_t timeout_ms, Outcome done);

  // Returns true if, since the last call, a node has taken this one for a member of a shard although it has no
  // shard state.
  bool TakeMistaken() { return mistaken_.exchange(false); }
  // Returns a deployment id that another node has called superseded since the last call (reconnect.h), or 0.
  uint64_t TakeSuperseded() { return superseded_->exchange(0); }

 private:
  struct Service {
    Handler handler;
    Access access = Access::kDeployment;
  };
  struct RequestHead;

  // Returns the service that may handle the request, or the reason for refusing it.
  Result<const Service*> Admit(const RequestHead& head) const;
  void OnCall(raft::CallMessage request, raft::Callee::Reply reply) override;
  std::vector<std::string> CallerHosts() const override;

  raft::Calls& calls_;
  const Self& self_;
  std::atomic<bool> mistaken_{false};
  // Calls share it, because they may end after the bus is destroyed.
  const std::shared_ptr<std::atomic<uint64_t>> superseded_ =
      std::make_shared<std::atomic<uint64_t>>(0);
  // These two are constant once the transport runs.
  std::map<Method, Service> services_;
  std::function<void()> on_request_;
};

// Returns the error with a code that came from another node, which may be out of range.
Status RemoteError(StatusCode code, std::string message);

}  // namespace kiwi::shard
