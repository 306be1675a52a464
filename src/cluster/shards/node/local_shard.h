// The components of this node that all shard services use, and blocking wrappers for their calls.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <future>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/fields.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "base/thread.h"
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

// Blocking wrappers for calls to the router and the store. All waits end when the node's services
// stop.
//
// Thread-safe. Callers must hold no stripe lock, and must not run on a net loop or the transport's
// thread. While a worker waits, another thread takes its place in the pool, so an unresponsive
// shard does not delay other clients.
class Waiter {
 public:
  using Pending = std::future<Result<std::string>>;

  // The pointers must outlive the waiter.
  Waiter(raft::Node* node, Clock* clock, Store* store, Router* router)
      : node_(*node), clock_(*clock), store_(*store), router_(*router) {}

  // Makes all current and later waits fail with kUnavailable. Their requests may still take effect.
  void Interrupt() { interrupted_ = true; }

  // CallLeader and Log wait for the results of Router::CallLeader and Store::ProposeFor.
  Result<std::string> CallLeader(ShardId shard, Method method, std::string request,
                                 int64_t timeout_ms);
  Status Log(const std::vector<std::string>& args, const Actor& actor = {});

  // SendToLeader and Await split CallLeader in two, for callers with several requests in flight.
  Pending SendToLeader(ShardId shard, Method method, std::string request, int64_t timeout_ms);
  Result<std::string> Await(Pending& pending);

  // Waits until this node has applied every entry that its shard has committed. Fails with kBusy or
  // kUnavailable.
  Status AwaitApplied();
  // Waits until a majority has synced every entry that this node has applied. Fails with
  // kUnavailable.
  Status AwaitSynced(int64_t timeout_ms);
  // Calls `done` until it returns true, with pauses that grow to `pause_ms_max`. Returns false on a
  // timeout or an interrupt.
  bool Poll(int64_t timeout_ms, int64_t pause_ms_max, FunctionRef<bool()> done);

 private:
  // Calls `begin` with a completion callback, and returns a future that receives the callback's
  // result.
  Pending Begin(FunctionRef<void(Bus::Reply)> begin);
  // Calls `step` repeatedly until it returns true; each call should block briefly. Returns false if
  // the wait is interrupted.
  bool Repeat(FunctionRef<bool()> step);

  raft::Node& node_;
  Clock& clock_;
  Store& store_;
  Router& router_;
  std::atomic<bool> interrupted_{false};
};

// Decodes a request or a reply. If `bytes` holds an error, returns that error. Returns
// kSerialization if the bytes are malformed.
template <typename T>
Result<T> DecodeMessage(const Result<std::string>& bytes) {
  if (!bytes.ok()) return bytes.status();
  std::optional<T> value = Decode<T>(*bytes);
  if (!value)
    return Status(StatusCode::kSerialization, "another node has sent a malformed message");
  return *std::move(value);
}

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
  Waiter* waiter = nullptr;  // interrupted before the services stop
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

  // The following methods block, and return kBusy if a later attempt may succeed.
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
