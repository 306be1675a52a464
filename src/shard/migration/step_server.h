#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>

#include "base/status.h"
#include "request/admission/memory_budget.h"
#include "shard/migration/channel.h"

namespace kiwi::shard {

// Applies the steps that other shards send to this shard's leader, on a background thread. One
// thread calls Start and Stop.
class StepServer {
 public:
  // Proposes evictions that free this many bytes, or part of them. Returns false if it proposes
  // none.
  using Evict = std::function<bool(uint64_t bytes)>;

  // Create before the node starts. `memory` and this object must outlive the Raft node's threads.
  StepServer(const LocalShard& local, request::MemoryBudget* memory, Evict evict);

  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  void Serve(std::string bytes, const Bus::Reply& reply);
  Status ApplyAndSync(const StepRequest& request);
  void StoreChunk(const StepRequest& request, std::string keys, const Bus::Reply& reply);
  Result<std::string> MakeReply(const Status& status) const;
  // Returns an error if this shard cannot take the slots now.
  Status CheckOffer(const StepRequest& request) const;
  // Returns an error if the bytes cannot fit under maxmemory even with evictions, so that no key is
  // evicted needlessly.
  Status CheckRoom(uint64_t bytes) const;
  // Takes the bytes from the budget, and evicts keys if that is needed and allowed.
  Status Reserve(uint64_t bytes);
  uint64_t MemoryLimit() const;

  void Tick();
  void Purge();
  void WatchImport(const Migration& import);

  const LocalShard local_;
  request::MemoryBudget& memory_;
  const Evict evict_;
  const Channel channel_{local_};
  std::atomic<bool> purging_{false};  // A purge is in the log.
  Migration watched_;                 // The current import, as last seen.
  int64_t changed_ms_ = 0;            // Monotonic.
  int64_t inquired_ms_ = 0;           // Monotonic.
  ServiceThread thread_;
};

}  // namespace kiwi::shard
