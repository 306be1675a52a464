// Creates, connects, starts and stops the services of a shard (shard/README.md). A node has them if
// cluster-enabled and raft.port are set, so that it can become part of a shard while it runs. Their threads start
// only when it does, or when it first gets a request over the bus, such as an invitation.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/views/server_view.h"
#include "config/config.h"
#include "server/stats/shard_stats.h"
#include "shard/balancer/balancer_service.h"
#include "shard/balancer/health_cache.h"
#include "shard/directory/directory_service.h"
#include "shard/migration/migrator.h"
#include "shard/migration/step_server.h"
#include "shard/node/launcher.h"
#include "shard/node/service.h"
#include "shard/publish/receiver.h"
#include "shard/publish/sender.h"
#include "shard/shared/change_forwarder.h"
#include "shard/shared/distributor.h"
#include "shard/shared/local_copy.h"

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
  const bool shard_required_;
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
  shard::LocalCopy shared_copy_;
  shard::Distributor distributor_;
  shard::ChangeForwarder change_forwarder_;
  shard::HealthCache health_cache_;
  shard::BalancerService balancer_;
  shard::Launcher launcher_;  // It comes last, because its thread uses all other fields.
};

}  // namespace kiwi::server
