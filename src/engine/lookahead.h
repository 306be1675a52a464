// Prepares the keys of the next few calls, so that they do not wait one after another: for the
// processor's cache, or with tiering for the disk (keyspace/tier/README.md).
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/thread.h"
#include "commands/core/command.h"
#include "engine/transaction.h"
#include "keyspace/keyspace.h"
#include "keyspace/prefetch.h"
#include "keyspace/tier/fetch.h"
#include "raft/node/entry_codec.h"

namespace kiwi::engine {

// Collects the cold values of several calls. The calling thread must hold no stripe lock, and the
// arguments must outlive this object. Requires an open keyspace::Tier. Not thread-safe.
class CallFetch {
 public:
  CallFetch(keyspace::Keyspace* keyspace, MayBlock may_block)
      : keyspace_(*keyspace), may_block_(may_block), fetch_(keyspace, may_block) {}

  // Returns the most that one fetch may load. More would push out the values of other requests,
  // and then its own.
  static uint64_t BytesMax();

  // `command` may be null, and the call malformed.
  void AddCall(const commands::Command* command, commands::Args args, int64_t db);
  void AddQueue(const QueuedCommands& queue, int db);
  void AddRecord(const raft::RecordReader& record);
  // Returns true once further calls should wait for the next fetch.
  bool full() const;
  // Returns true if the calls may have to wait for the disk.
  bool waits() const { return uncertain_ || !fetch_.empty(); }
  // Returns the memory that the values will take.
  uint64_t CountBytes();
  // Fetches the values, as far as they fit. Returns false if the calls may have to wait for the
  // disk, and the thread may not block.
  bool Run();

 private:
  keyspace::Keyspace& keyspace_;
  const MayBlock may_block_;
  keyspace::Fetch fetch_;
  bool uncertain_ = false;  // A net loop cannot tell whether a value is cold.
  std::vector<int> positions_;
};

// Prepares keys for the applier: fetches their cold values, or without tiering prefetches them into
// the processor's cache. Prefetching takes no locks, so it must not run beside the spiller. Call
// the Add methods only while full() is false.
class Lookahead {
 public:
  Lookahead(keyspace::Keyspace* keyspace, MayBlock may_block);

  bool full() const { return fetch_ ? fetch_->full() : prefetch_.full(); }
  void AddRecord(const raft::RecordReader& record);
  // `key` is null, or the key in args[1].
  void AddCall(const commands::Command& command, commands::Args args, int db,
               const keyspace::HashedKey* key);
  void AddQueue(const QueuedCommands& queue, int db) {
    if (fetch_) fetch_->AddQueue(queue, db);
  }
  // Returns false if the thread would have to block and must not.
  bool Run();

 private:
  keyspace::Keyspace& keyspace_;
  keyspace::Prefetch prefetch_;
  uint64_t last_hash_ = 0;
  std::optional<CallFetch> fetch_;
};

}  // namespace kiwi::engine
