// Keeps this node's knowledge of the deployment up to date, and serves the SHARD command (README.md).
#pragma once

#include <functional>
#include <string>

#include "base/status.h"
#include "commands/views/cluster_view.h"
#include "commands/views/shards_view.h"
#include "shard/directory/keeper.h"
#include "shard/directory/loss_guard.h"
#include "shard/directory/reporter.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class DirectoryService final : public commands::ShardsView {
 public:
  // The service's threads call these functions of the server.
  struct Host {
    std::function<bool()> accepts_invitations;
    LossGuard::Host loss_guard;
  };

  // Create the service before the server starts. `cluster` must outlive it.
  DirectoryService(const LocalShard& local, commands::ClusterView* cluster, Host host);

  Status Start();
  void Stop();

  // The balancer adds vitals to the reports, and reads the reports, through this object.
  Reporter& reporter() { return reporter_; }

  commands::KnownShards Describe() override;
  Status Init() override;
  Result<ShardId> Add(const Address& address) override;
  Status SetDraining(ShardId id, bool on) override;
  Status Remove(ShardId id, bool force) override;
  Status SetBalancing(bool on) override;
  ShardDump Dump() override;
  Status Isolate(uint64_t deployment) override;
  Status Reconnect(const Reconnection& plan) override;

 private:
  Result<std::string> AskFirstShard(const AdminRequest& request);

  const Store& store_;
  Waiter& waiter_;
  LossGuard loss_guard_;
  Reporter reporter_;
  Keeper keeper_;
};

}  // namespace kiwi::shard
