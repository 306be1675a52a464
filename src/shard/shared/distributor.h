// Runs on the first shard's leader. It logs the changes of the shared state, and keeps the copies of all other
// shards up to date. It is idle on other nodes.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "shard/node/service.h"
#include "shard/shared/local_copy.h"
#include "shard/shared/messages.h"

namespace kiwi::shard {

// The class is thread-safe.
class Distributor {
 public:
  // Create it before the node starts. `own` must outlive it.
  Distributor(const LocalShard& local, const LocalCopy* own);

  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  struct Peer {
    std::optional<SharedStamp> stamp;  // This was the answer to the last call, unless that failed.
    uint64_t version = 0;              // The shard is known to have this version.
    int64_t next_call_ns = 0;          // A shard that lacks a version may be called earlier.
    bool calling = false;
    bool failing = false;  // A warning was logged.
  };

  // The state of the first shard, as it is sent to the others.
  struct Snapshot {
    SharedStamp stamp;
    std::string request;
  };

  void OnChange(const std::string& request, const Bus::Reply& reply);
  std::vector<ShardId> Lacking(uint64_t version) const;

  void Tick();
  bool RenewSnapshot();
  void Visit(ShardId shard);
  void OnAnswer(ShardId shard, uint64_t sent_version, const Result<SharedStamp>& stamp);

  const LocalShard local_;
  const LocalCopy& own_;
  // Only the thread uses these two.
  Snapshot snapshot_;
  uint64_t deployment_ = 0;  // The last tick saw this deployment id.
  mutable Mutex mu_;
  std::map<ShardId, Peer> peers_ KIWI_GUARDED_BY(mu_);
  size_t state_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  ServiceThread thread_;
};

}  // namespace kiwi::shard
