// Fetches the cold values that commands name, before the commands lock their stripes
// (keyspace/tier/README.md). A net loop only finds out that a value is cold, and leaves the wait to
// a worker. Everything in this file requires an open keyspace::Tier.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

#include "base/thread.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "keyspace/tier/fetch.h"
#include "keyspace/tier/tier.h"
#include "request/batch.h"

namespace kiwi::request {

class CommandRecorder;

// Collects the cold values of several calls. The calling thread must hold no stripe lock, and the
// arguments must outlive this object. Not thread-safe.
class CallFetch {
 public:
  CallFetch(keyspace::Keyspace* keyspace, MayBlock may_block)
      : keyspace_(*keyspace), may_block_(may_block), fetch_(keyspace, may_block) {}

  // `command` may be null, and the call malformed.
  void AddCall(const commands::Command* command, commands::Args args, int64_t db);
  void AddQueue(const QueuedCommands& queue, int db);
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

// The stage of the request path that fetches for a client's request. Thread-safe.
class Fetcher {
 public:
  // The arguments must outlive every call.
  Fetcher(keyspace::Keyspace* keyspace, CommandRecorder* recorder)
      : keyspace_(*keyspace), recorder_(*recorder) {}

  // Fetches the values of the request, and of the next ones in its batch. Returns a step if the
  // request must move to a worker, or has been rejected because its values do not fit.
  std::optional<Step> Await(Batch& batch, Request& request);

 private:
  keyspace::Keyspace& keyspace_;
  CommandRecorder& recorder_;
};

}  // namespace kiwi::request
