// Keeps users, functions and settings equal on all shards (README.md).
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// On the first shard's leader, logs the changes of the shared state, and sends copies to all other
// shards. On their leaders, logs those copies. Thread-safe.
class Distributor {
 public:
  // Create before the node starts.
  explicit Distributor(const LocalShard& local);

  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  struct Peer {
    std::optional<uint64_t> version;  // The answer to the last call, unless that failed.
    uint64_t confirmed = 0;           // The last answer.
    int64_t next_call_ns = 0;         // A shard that lacks a version may be called earlier.
    bool calling = false;
    bool failing = false;  // A warning was logged.
  };

  // The state of the first shard, as it is sent to the others.
  struct Snapshot {
    uint64_t version = 0;
    std::string request;
  };

  void OnChange(const std::string& request, const Bus::Reply& reply);
  void OnCopy(const std::string& request, const Bus::Reply& reply);
  std::vector<ShardId> Lacking(uint64_t version) const;

  void Tick();
  bool RenewSnapshot();
  void Visit(ShardId shard);
  void OnAnswer(ShardId shard, bool sent, const Result<uint64_t>& version);

  const LocalShard local_;
  Snapshot snapshot_;  // Distributor's thread only.
  mutable Mutex mu_;
  std::map<ShardId, Peer> peers_ KIWI_GUARDED_BY(mu_);
  size_t state_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  ServiceThread thread_;
};

}  // namespace kiwi::shard
