// Creates, connects and starts the shard services (README.md). A node has these services
// whenever cluster-enabled and raft.port are set, so that it can become part of a shard without a
// restart. Most of their threads start only once the cluster has a directory.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/health/conditions.h"
#include "base/status.h"
#include "cluster/membership/services.h"
#include "cluster/shards/balancer/agent.h"
#include "cluster/shards/balancer/balancer.h"
#include "cluster/shards/directory/check_in_service.h"
#include "cluster/shards/directory/directory_service.h"
#include "cluster/shards/migration/migrator.h"
#include "cluster/shards/migration/steps.h"
#include "cluster/shards/node/local_shard.h"
#include "cluster/shards/plan/snapshot.h"
#include "cluster/shards/publish/relay.h"
#include "cluster/shards/shared/distributor.h"
#include "commands/core/server_view.h"
#include "config/config.h"

namespace kiwi::shards {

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

  // Any thread may call the following methods, which never wait.
  bool sharded() const { return store_.state()->sharded(); }
  ShardId id() const { return store_.state()->id; }
  // Returns true if this node leads its shard, and no archiver fetches from it.
  bool LeadsWithoutArchiver() const;
  // Returns true if another shard does not serve, and this node leads the first one that does.
  bool MissesShard();
  ShardFigures ReadFigures();
  std::vector<NodeHealth> RecentHealth() { return health_cache_.Read(); }

  DirectoryService& directory() { return directory_; }
  Migrator& migrator() { return migrator_; }
  Balancer& balancer() { return balancer_; }
  ChangeForwarder& change_forwarder() { return change_forwarder_; }
  LocalShard local();

 private:
  // Starts the services that are not running yet.
  Status StartServices();
  // Implements request::Redirect::OwnerLookup.
  std::string OwnerAddress(uint16_t slot, bool tls) const;

  const membership::LocalNode node_;
  membership::IdentityService& identity_;
  std::atomic<bool> serving_{false};
  Store store_;
  const RaftSelf self_;
  Bus bus_;
  Router router_;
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

// Adds the sharding statistics to `out`. `sharding` may be null. May be called on any thread, and
// never blocks.
void AddShardStats(Sharding* sharding, metrics::Report& out);

// Adds the rows for the conditions of shards. `sharding` may be null. Never blocks.
void CheckShardConditions(Sharding* sharding, health::ConditionList& out);

}  // namespace kiwi::shards

namespace kiwi::commands {

// DEBUG SLOTMIGRATION PAUSE <COPYING|FROZEN> | RESUME
void PauseSlotMigrations(Context& ctx);

}  // namespace kiwi::commands
