// The local parts that all services of a shard use, and their blocking calls.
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

// Blocking calls to the router and the store, which end when the node's services stop.
//
// Thread-safe. Callers must hold no stripe, and be neither a net loop nor the transport's thread.
// While a worker waits, another thread takes its place, so a silent shard delays no other client.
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

  // Waits until this node has applied all that its shard has committed, or fails with kBusy or
  // kUnavailable.
  Status AwaitApplied();
  // Waits until a majority has synced all that this node has applied, or fails with kUnavailable.
  Status AwaitSynced(int64_t timeout_ms);
  // Calls `done` until it returns true, with pauses that grow to `pause_ms_max`. Returns false on a
  // timeout or an interrupt.
  bool Poll(int64_t timeout_ms, int64_t pause_ms_max, FunctionRef<bool()> done);

 private:
  // Calls `begin` with a callback, and returns a future for the value that is passed to this
  // callback.
  Pending Begin(FunctionRef<void(Bus::Reply)> begin);
  // Calls `step`, which waits for a moment, until it returns true. Returns false if the wait is
  // interrupted.
  bool Repeat(FunctionRef<bool()> step);

  raft::Node& node_;
  Clock& clock_;
  Store& store_;
  Router& router_;
  std::atomic<bool> interrupted_{false};
};

// Decodes a request or a reply. It passes an error on, and returns kSerialization for malformed
// bytes.
template <typename T>
Result<T> DecodeMessage(const Result<std::string>& bytes) {
  if (!bytes.ok()) return bytes.status();
  std::optional<T> value = Decode<T>(*bytes);
  if (!value)
    return Status(StatusCode::kSerialization, "another node has sent a malformed message");
  return *std::move(value);
}

// The parts of this node that the shard's services use. All of them outlive the services. The bus
// and the Raft node stop after the services, and may call back until then.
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
  // Returns the users, functions and settings. The version is 0 while a new cluster has not logged
  // its configured users and settings yet. May wait for a stripe lock.
  SharedCopy ReadShared() const;
  int64_t NowMs() const { return clock->MonotonicNs() / 1'000'000; }  // monotonic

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

// Returns the bytes of each slot, even of those that this shard does not own. Locks each stripe in
// turn, so the caller must hold none.
std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace);

// Estimates from a sample which fraction of the served bytes maxmemory-policy may evict. Returns 0
// without maxmemory. Locks stripes like MeasureSlots.
double EvictableShare(keyspace::Keyspace& keyspace);

}  // namespace kiwi::shards
