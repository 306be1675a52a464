// Creates, connects, starts and stops the services of a shard (shard/README.md). A node has them if
// cluster-enabled and raft.port are set, so that it can become part of a shard while it runs. Most of their threads
// start only when the cluster has a directory.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/views/server_view.h"
#include "config/config.h"
#include "server/stats/shard_stats.h"
#include "shard/balancer/agent.h"
#include "shard/balancer/balancer.h"
#include "shard/directory/check_in_service.h"
#include "shard/directory/directory_service.h"
#include "shard/migration/migrator.h"
#include "shard/migration/steps.h"
#include "shard/node/local_shard.h"
#include "shard/publish/relay.h"
#include "shard/shared/distributor.h"

namespace kiwi::server {

struct Components;

class Sharding {
 public:
  // Fills in the views of shards. The pointers must outlive this object.
  Sharding(Components* parts, const config::Config* config, commands::ServerView* view);

  // Call this after the cluster has started.
  Status Start();
  // Ends the threads, and makes all waiting calls return. Call this before the cluster stops.
  void Stop();

  // Any thread may call the following methods, which never wait.
  bool sharded() const { return store_.state()->sharded(); }
  ShardFigures ReadFigures();
  std::vector<commands::NodeHealth> RecentHealth() { return health_cache_.Read(); }

 private:
  // Starts the services that do not run yet.
  Status StartServices();
  shard::LocalShard local();
  // Implements request::Redirect::OwnerLookup.
  std::string OwnerAddress(uint16_t slot, bool tls) const;

  Components& parts_;
  std::atomic<bool> serving_{false};
  shard::Store store_;
  const shard::RaftSelf self_;
  shard::Bus bus_;
  shard::Router router_;
  shard::Waiter waiter_;
  shard::DirectoryService directory_;
  shard::PublishSender publish_sender_;
  shard::PublishReceiver publish_receiver_;
  shard::Migrator migrator_;
  shard::StepServer step_server_;
  shard::Distributor distributor_;
  shard::ChangeForwarder change_forwarder_;
  shard::HealthCache health_cache_;
  shard::BalancerAgent agent_;
  shard::Balancer balancer_;
  shard::CheckInService check_in_;  // It comes last, because its threads use all other fields.
};

}  // namespace kiwi::server
