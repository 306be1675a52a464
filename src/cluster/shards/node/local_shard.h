// The components of this node that all shard services use.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/runtime/future.h"
#include "base/status.h"
#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/node/bus.h"
#include "cluster/shards/node/store.h"
#include "keyspace/keyspace.h"
#include "raft/identity/protocol.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::shards {

inline Status ShuttingDown() { return {StatusCode::kUnavailable, "this node is shutting down"}; }

// The components of this node that the shard services use. All of them outlive the services. The
// bus and the Raft node stop after the services do, and may invoke callbacks until they have
// stopped.
struct LocalShard {
  raft::Node* node = nullptr;
  keyspace::Keyspace* keyspace = nullptr;
  Clock* clock = nullptr;
  Store* store = nullptr;
  Bus* bus = nullptr;
  Router* router = nullptr;
  const Self* self = nullptr;
  identity::Nodes* nodes = nullptr;
  const std::atomic<bool>* serving = nullptr;

  // Returns false until another shard has confirmed that this one is not an older copy
  // (cluster/shards/core/check_in.h).
  bool serves() const { return *serving; }
  Status CheckServes() const;  // Returns kBusy unless serves().
  // Returns the ACL users, functions and settings. The version is 0 until a new cluster has logged
  // its configured users and settings. May wait for a stripe lock.
  SharedCopy ReadShared() const;
  int64_t NowMs() const { return clock->MonotonicNs() / 1'000'000; }

  runtime::Runtime* runtime() const;
  bool stopping() const { return *runtime()->stopping(); }
  // Return deadlines that also end when the services stop.
  runtime::Deadline After(int64_t timeout_ms) const;
  runtime::Deadline Never() const { return runtime()->Never(runtime()->stopping()); }

  // The following methods wait (base/runtime), and fail with kUnavailable once the services stop.
  // Their requests may still take effect.
  template <typename R>
  R Await(runtime::Future<R> future) const {
    R result = future.Wait(Never());
    // Another node that gets kUnavailable tries again, whereas kAborted would end its operation.
    return stopping() && !result.ok() ? R(ShuttingDown()) : result;
  }
  template <typename Request, typename Reply>
  Result<Reply> CallLeader(ShardId shard, const rpc::Method<Request, Reply>& method,
                           const std::type_identity_t<Request>& request = {}) const {
    return stopping() ? ShuttingDown() : Await(router->Call(shard, method, request));
  }
  // Returns the result of Store::ProposeFor.
  Status Log(const std::vector<std::string>& args, const Actor& actor = {}) const;
  // Returns once this node has applied every entry that its shard has committed, or else kBusy.
  Status AwaitApplied() const;
  // Returns once a majority has synced every entry that this node has applied, or else
  // kUnavailable.
  Status AwaitSynced(int64_t timeout_ms) const;

  // The following methods wait too, and return kBusy if a later attempt may succeed.
  //
  // Returns once a majority has synced everything that this leader has applied.
  Status SyncChanges() const;
  // Logs the change only if it would have an effect, and returns true if it was logged. Does not
  // wait for a sync.
  Result<bool> LogIfNew(const DirectoryChange& change) const;
  // Returns once a majority has synced the change. Passes on the errors of ApplyDirectoryChange.
  Status LogDurably(const DirectoryChange& change, const Actor& actor = {}) const;
};

// Returns the size of every slot in bytes, including slots that this shard does not own. Locks each
// stripe in turn, so the caller must hold no stripe lock.
std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace);

// Estimates, by sampling the keys that this shard serves, the fraction of their bytes that
// maxmemory-policy may evict. Returns 0 if maxmemory is not set. The caller must hold no stripe
// lock.
double EvictableShare(keyspace::Keyspace& keyspace);

}  // namespace kiwi::shards
