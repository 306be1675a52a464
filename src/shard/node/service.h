// The parts that the services of a shard have in common.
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
  Waiter* waiter = nullptr;  // It is interrupted before the services stop.
  const Self* self = nullptr;
  identity::Nodes* nodes = nullptr;
  const std::atomic<bool>* serving = nullptr;

  // A shard that has not checked in may be an older copy. It acts only as a witness.
  bool serves() const { return *serving; }
  Status CheckServes() const;  // Returns kBusy otherwise.
  // Returns version 0 while a new cluster lacks the users of its configuration. It waits for a stripe.
  SharedCopy ReadShared() const;
  int64_t NowMs() const { return clock->MonotonicNs() / 1'000'000; }  // The time is monotonic.

  // The following methods wait, and return kBusy if a later attempt may succeed.
  // Returns once a majority has all that this leader has applied on its disks.
  Status SyncChanges() const;
  // Logs a change that would have an effect, and returns whether it did. It does not wait for the disks.
  Result<bool> LogIfNew(const DirectoryChange& change) const;
  // Returns once a majority has synced the change. It passes on the errors of ApplyDirectoryChange.
  Status LogDurably(const DirectoryChange& change, const Actor& actor = {}) const;
};

}  // namespace kiwi::shard
