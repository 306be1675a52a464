// Applies the steps that other shards send to this shard's leader, and looks after what migrations leave behind.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>

#include "base/status.h"
#include "request/admission/memory_budget.h"
#include "shard/migration/channel.h"

namespace kiwi::shard {

// One thread starts and stops the server. Its work runs on a thread of its own.
class StepServer {
 public:
  // Proposes evictions that free memory for this many bytes, or for a part. Returns false if it proposes none.
  using Evict = std::function<bool(uint64_t bytes)>;

  // Create it before the node starts. `memory` must outlive the Raft node's threads, and so must this object.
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
  // Returns an error if so many bytes cannot fit under maxmemory, so that no key is evicted in vain.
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
