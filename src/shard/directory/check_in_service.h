// Decides whether this node may serve, by the rules of shard/core/check_in.h, and acts as the witness of other shards.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "identity/condition.h"
#include "shard/core/check_in.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class CheckInService {
 public:
  struct Host {
    std::function<void(const identity::Bar&)> bar;  // Bars this node's disk. It may wait.
    // Gets each new condition, perhaps with all stripes held. It must not wait.
    std::function<void(const identity::Condition&)> on_condition;
    // Is called often on a thread of the service, while the cluster has a directory.
    std::function<void()> on_sharded;
  };

  // Create the service before the node starts.
  CheckInService(const LocalShard& local, Host host);

  // Call this before clients are served. Returns kConfig if raft.bootstrap is on beside other shards.
  Status Start(bool bootstrap);
  void Stop();

  // It never waits.
  ShardView View() const KIWI_EXCLUDES(mu_);
  // Lets this leader and its group serve without the witness, after asking all shards. Returns kInvalidArgument if it
  // is behind or barred.
  Status Waive() KIWI_EXCLUDES(mu_);

 private:
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  // Takes a verdict. A node that serves does not go back to waiting, and only `from_leader` ends a worse state.
  void Settle(const identity::Condition& verdict, bool from_leader = false) KIWI_EXCLUDES(mu_);
  bool HasWitness() const;
  bool MayHaveForgottenShards() const;
  ShardInfo OwnEntry() const;
  // Waits until this leader has applied all that its shard has committed.
  Result<Standing> Present();
  // Settles the verdict of another shard. Any shard may object, but only the witness confirms.
  Status Ask(const Standing& own, ShardId other, int64_t timeout_ms);

  // These run on presenter_.
  void CheckInIfDue();
  Status CheckIn();

  // These run on witness_, which never waits for presenter_ of another shard.
  void Watch();
  void AskGroup();
  Result<std::string> Testify(const std::string& request);

  const LocalShard local_;
  const Host host_;
  const uint64_t run_;
  const int64_t started_ms_;
  bool bootstrap_ = false;  // Constant once the threads run.
  // Only presenter_ uses these.
  std::optional<ShardInfo> presented_;
  SlotMap slots_;
  int64_t presented_ms_ = 0;
  size_t turn_ = 0;
  // Only witness_ uses this.
  int64_t asked_group_ms_ = 0;
  mutable Mutex mu_;
  identity::Condition condition_ KIWI_GUARDED_BY(mu_);
  ServiceThread presenter_;
  ServiceThread witness_;
};

}  // namespace kiwi::shard
