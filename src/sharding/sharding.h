// Creates, connects, starts and stops the services of a shard (README.md). A node has them if
// cluster-enabled and raft.port are set, so that it can become part of a shard while it runs. Most of their threads
// start only when the cluster has a directory.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/core/server_view.h"
#include "config/config.h"
#include "membership/services.h"
#include "shard/plan/snapshot.h"
#include "sharding/balancer/agent.h"
#include "sharding/balancer/balancer.h"
#include "sharding/directory/check_in_service.h"
#include "sharding/directory/directory_service.h"
#include "sharding/migration/migrator.h"
#include "sharding/migration/steps.h"
#include "sharding/node/local_shard.h"
#include "sharding/publish/relay.h"
#include "sharding/shared/distributor.h"

namespace kiwi::shard {

struct ShardOptions {
  std::string host;
  Policy policy;
};

config::Rows ShardRows(ShardOptions& o);

struct ShardFigures {
  KnownShards known;
  MigrationStats migrations;
  std::vector<ActionCount> actions;
  uint64_t shared_version = 0;
  int64_t first_shard_silence_ms = 0;
  int score = 0;
};

class Sharding {
 public:
  // Registers this object in `server`, which must outlive it.
  Sharding(const membership::LocalNode& node, commands::ServerView* server);

  // Call this after the cluster has started.
  Status Start();
  // Ends the threads, and makes all waiting calls return. Call this before the cluster stops.
  void Stop();

  // Any thread may call the following methods, which never wait.
  bool sharded() const { return store_.state()->sharded(); }
  ShardId id() const { return store_.state()->id; }
  ShardFigures ReadFigures();
  std::vector<NodeHealth> RecentHealth() { return health_cache_.Read(); }

  DirectoryService& directory() { return directory_; }
  Migrator& migrator() { return migrator_; }
  Balancer& balancer() { return balancer_; }

 private:
  // Starts the services that are not running yet.
  Status StartServices();
  LocalShard local();
  // Implements request::Redirect::OwnerLookup.
  std::string OwnerAddress(uint16_t slot, bool tls) const;

  const membership::LocalNode node_;
  membership::IdentityService& identity_;
  std::atomic<bool> serving_{false};
  Store store_;
  const RaftSelf self_;
  Bus bus_;
  Router router_;
  Waiter waiter_;
  DirectoryService directory_;
  PublishSender publish_sender_;
  PublishReceiver publish_receiver_;
  Migrator migrator_;
  StepServer step_server_;
  Distributor distributor_;
  ChangeForwarder change_forwarder_;
  HealthCache health_cache_;
  BalancerAgent agent_;
  Balancer balancer_;
  CheckInService check_in_;  // Comes last, because its threads use all other fields.
};

// Adds the statistics of the sharded cluster. `sharding` may be null. Any thread; never waits.
void AddShardStats(Sharding* sharding, metrics::Report& out);

}  // namespace kiwi::shard

namespace kiwi::commands {

// DEBUG SLOTMIGRATION PAUSE <COPYING|FROZEN> | RESUME
void PauseSlotMigrations(Context& ctx);

}  // namespace kiwi::commands
