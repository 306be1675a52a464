// Decides whether this node may serve, by the rules of cluster/shards/core/check_in.h, and acts as
// the witness of other shards.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/shards/core/check_in.h"
#include "cluster/shards/node/local_shard.h"
#include "raft/identity/view.h"

namespace kiwi::shards {

struct Testimony;

// Thread-safe.
class CheckInService {
 public:
  struct Host {
    // Fences this node's disk permanently, so that it no longer serves. May block.
    std::function<void(const identity::Fence&)> fence;
    // Called whenever the check-in result changes, possibly with all stripe locks held. Must not
    // block.
    std::function<void(const identity::Condition&)> on_condition;
    // Called repeatedly on one of the service's threads, as long as the cluster has a directory.
    std::function<void()> on_sharded;
  };

  // Create the service before the node starts.
  CheckInService(const LocalShard& local, Host host);

  // Call before serving clients. Returns kConfig if raft.bootstrap is on in a cluster with several
  // shards.
  Status Start(bool bootstrap);

  // Returns this node's shard state and the result of its check-in. Never waits.
  ShardView View() const KIWI_EXCLUDES(mu_);
  // Lets this leader and its shard serve without the witness's confirmation. Asks all shards first,
  // and returns kInvalidArgument if this shard needs recovery or is fenced.
  Status Waive() KIWI_EXCLUDES(mu_);

 private:
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  // Makes `verdict` this node's condition, with two exceptions: a serving node never returns to
  // kWaiting, and only the leader's verdict (`from_leader`) can end kNeedsRecovery or kFenced.
  void Settle(const identity::Condition& verdict, bool from_leader = false) KIWI_EXCLUDES(mu_);
  bool HasWitness() const;
  bool MayHaveForgottenShards() const;
  ShardInfo OwnEntry() const;
  // Waits until this leader has applied all committed entries, and then returns its Standing.
  Result<Standing> Present();
  // Checks in with the shard `other`, and applies its verdict. Any shard can declare this one
  // outdated, but only the witness shard (WitnessOf) can allow it to serve.
  Status Ask(const Standing& own, ShardId other, int64_t timeout_ms);

  // These methods run on the presenter_ thread.
  void CheckInIfDue();
  Status CheckIn();

  // These methods run on the witness_ thread. That thread never waits for another shard's
  // presenter_ thread, because the two could deadlock.
  void Watch();
  void AskGroup();
  Result<Testimony> Testify(const Standing& subject);

  const LocalShard local_;
  const Host host_;
  const uint64_t run_;
  const int64_t started_ms_;
  bool bootstrap_ = false;  // Constant once the threads run.
  // Used only by presenter_.
  std::optional<ShardInfo> presented_;
  SlotMap slots_;
  int64_t presented_ms_ = 0;
  size_t turn_ = 0;
  // Used only by witness_.
  int64_t asked_group_ms_ = 0;
  mutable Mutex mu_;
  identity::Condition condition_ KIWI_GUARDED_BY(mu_);
  runtime::Service presenter_{"kiwi-check-in", local_.runtime(), runtime::Phase::kBeforeDrain};
  runtime::Service witness_{"kiwi-witness", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::shards
