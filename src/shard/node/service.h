// The local parts that all services of a shard use, and their blocking calls.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>

#include "base/clock.h"
#include "base/status.h"
#include "base/thread.h"
#include "identity/protocol.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "shard/core/directory_change.h"
#include "shard/core/generation.h"
#include "shard/node/bus.h"
#include "shard/node/router.h"
#include "shard/node/store.h"
#include "shard/node/waiter.h"

namespace kiwi::shard {

// All of these outlive the services. The bus and the Raft node stop after the services, and may call back
// until then.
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

  // A shard that has not checked in may be an older copy. It acts only as a witness.
  bool serves() const { return *serving; }
  Status CheckServes() const;  // Returns kBusy unless serves().
  // Returns the shared state, with version 0 while a new cluster lacks its configured users. Waits
  // for a stripe.
  SharedCopy ReadShared() const;
  int64_t NowMs() const { return clock->MonotonicNs() / 1'000'000; }  // monotonic

  // The following methods block, and return kBusy if a later attempt may succeed.
  //
  // Returns once a majority has synced everything that this leader has applied.
  Status SyncChanges() const;
  // Logs the change if it would have an effect, and returns whether it did. Does not wait for a
  // sync.
  Result<bool> LogIfNew(const DirectoryChange& change) const;
  // Returns once a majority has synced the change. Passes on the errors of ApplyDirectoryChange.
  Status LogDurably(const DirectoryChange& change, const Actor& actor = {}) const;
};

}  // namespace kiwi::shard
