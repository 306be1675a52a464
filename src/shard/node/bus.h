// Carries requests and their replies between the nodes of different shards. It uses the raft.port, so the
// nodes prove raft.secret to each other, and use TLS if the members of a cluster do.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/status.h"
#include "shard/core/directory.h"

namespace kiwi::shard {

// The numbers are part of the wire format.
enum class Method : uint8_t {
  // shard/directory uses 1 to 9.
  kInvite = 1,  // It is the only request that a node accepts from another deployment.
  // shard/migration uses 10 to 19.
  kMigrationStep = 10,
  kMigrationChunk = 11,  // It travels in the lane for bulk data.
  // shard/shared uses 20 to 29.
  kPublish = 20,
  // shard/balancer uses 30 to 39.
  kBalance = 30,
};

// Implementations are thread-safe. Handlers and callbacks run on the transport's thread or within Call, so
// they must not wait.
class Bus {
 public:
  // An error reaches the caller with its code and its message.
  using Reply = std::function<void(Result<std::string>)>;
  // A handler calls `reply` at most once, on any thread, at once or later.
  using Handler = std::function<void(std::string request, Reply reply)>;

  virtual ~Bus() = default;

  // Call this before the server starts.
  virtual void Handle(Method method, Handler handler) = 0;
  // Sends a request to a node, which may be this one, and calls `done` exactly once. Requests of one method
  // to one address arrive in order. The bus's own errors are kBusy if too much is queued for the address,
  // kConfig if the node refuses this one or belongs to another deployment, and kNetwork if no reply has come
  // in time. After kNetwork, the request may have arrived.
  virtual void Call(const Address& to, Method method, std::string request, int64_t timeout_ms,
                    Reply done) = 0;
};

}  // namespace kiwi::shard
