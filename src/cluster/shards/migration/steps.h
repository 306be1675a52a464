// Sends and receives the steps of a migration. Channel logs steps, and sends them to other shards.
// StepServer applies the steps that other shards send, and cleans up after migrations.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <tuple>

#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/shards/core/migration.h"
#include "cluster/shards/node/local_shard.h"
#include "raft/node/node.h"
#include "request/memory/maxmemory.h"

namespace kiwi::shards {

// A request for another shard to apply a step.
struct StepRequest {
  Step step;
  // Memory that the target will need. In a kBegin this covers all migrating slots, and in a kChunk
  // only the chunk's keys.
  uint64_t growth_bytes = 0;
  // The source's feature level and commands::SharedVersion. The target refuses the slots until it
  // has reached both.
  uint64_t feature_level = 0;
  uint64_t shared_version = 0;
  // True once the slots are frozen; the chunk then does not yield to client traffic.
  bool urgent = false;
  std::string_view keys = {};  // Only in a kChunk.

  bool Valid() const { return step.kind >= StepKind::kInquire; }
  static auto Fields(auto& r) {
    return std::tie(r.step, r.growth_bytes, r.feature_level, r.shared_version, r.urgent, r.keys);
  }
};

// Makes blocking calls that append to this shard's log or contact another shard's leader.
// Thread-safe. The calls fail with kUnavailable once the node stops.
class Channel {
 public:
  // The reply to a StepRequest is the Unix time of the other shard, in milliseconds.
  using Pending = runtime::Future<Result<int64_t>>;

  explicit Channel(const LocalShard& local) : local_(local) {}

  // Applies a step through this shard's log. The errors are those of Store::Propose.
  Status Log(const Step& step) const;
  // Waits until a majority has synced every entry that this node has applied.
  Status Sync() const;

  // Sends the request to the shard that must log the step.
  Pending Send(const StepRequest& request, int64_t timeout_ms) const;

  // Makes this shard's witness (cluster/shards/core/check_in.h) log and sync a committed migration.
  // All errors are kBusy.
  Status SendToWitness(const Migration& migration) const;

  int64_t NowMs() const { return local_.NowMs(); }
  int64_t UnixMs() const { return local_.node->running_clock().UnixUs() / 1000; }

 private:
  const LocalShard local_;
};

// Runs on this shard's leader, and applies the migration steps from other shards on a background
// thread.
class StepServer {
 public:
  // Proposes evictions to free at most `bytes`. Returns false if it proposes none.
  using Evict = std::function<bool(uint64_t bytes)>;

  // Create before the node starts. `memory` and this object must outlive the Raft node's threads.
  StepServer(const LocalShard& local, request::MemoryBudget* memory, Evict evict);

  Status Start();

 private:
  void Serve(const StepRequest& request, const rpc::Done<int64_t>& reply);
  Status ApplyAndSync(const StepRequest& request);
  void StoreChunk(const StepRequest& request, const rpc::Done<int64_t>& reply);
  Result<int64_t> MakeReply(const Status& status) const;
  // Returns an error if this shard cannot take the slots now.
  Status CheckOffer(const StepRequest& request) const;
  Status CheckLevel(const StepRequest& request) const;
  // Returns an error if `bytes` would not fit under maxmemory even after evictions. This check
  // keeps a doomed import from evicting keys.
  Status CheckFreeSpace(uint64_t bytes) const;
  // Reserves `bytes` in the MemoryBudget, and evicts keys if that is needed and allowed.
  Status Reserve(uint64_t bytes);
  uint64_t MemoryLimit() const;

  void Tick();
  void Purge();
  void WatchImport(const Migration& import);

  const LocalShard local_;
  request::MemoryBudget& memory_;
  const Evict evict_;
  const Channel channel_{local_};
  std::atomic<bool> purging_{false};  // A purge command has been proposed and not finished.
  Migration watched_;                 // The current import, as last seen.
  int64_t changed_ms_ = 0;            // Monotonic time at which watched_ last changed.
  // Monotonic time of the last kInquire, or of the last change to watched_.
  int64_t inquired_ms_ = 0;
  runtime::Service thread_{"kiwi-import", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::shards
