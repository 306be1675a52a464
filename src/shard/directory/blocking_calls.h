// Turns the calls of the bus, the router and the store into ones that wait for their results.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/directory_change.h"
#include "shard/node/bus.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe. A net loop or the transport's thread must not use it.
class BlockingCalls {
 public:
  explicit BlockingCalls(const LocalShard& local) : local_(local) {}

  // Makes all present and later calls return kBusy.
  void Interrupt() { interrupted_ = true; }

  Result<std::string> Call(const Address& to, Method method, std::string request,
                           int64_t timeout_ms);
  Result<std::string> CallLeader(ShardId shard, Method method, std::string request,
                                 int64_t timeout_ms);
  // Returns once this node has applied the internal command. After kBusy it may take effect all the same.
  Status Execute(std::vector<std::string> command);
  // Returns once this node has applied the change. The errors are those of ApplyDirectoryChange.
  Status Log(const DirectoryChange& change);
  // Waits until a majority has all that this leader has applied on its disks, or returns kBusy.
  Status AwaitSynced();
  // Calls Log and AwaitSynced.
  Status LogDurably(const DirectoryChange& change);

 private:
  Result<std::string> Await(FunctionRef<void(Bus::Reply)> begin);

  const LocalShard local_;
  std::atomic<bool> interrupted_{false};
};

}  // namespace kiwi::shard
