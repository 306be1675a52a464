// Creates and connects the membership services that every server runs, with or without peers.
#pragma once

#include <functional>
#include <string>
#include <utility>

#include "cluster/divergence/divergence_watch.h"
#include "cluster/health/health_check.h"
#include "cluster/health/planned_stop.h"
#include "cluster/membership/cluster.h"
#include "cluster/membership/cluster_watch.h"
#include "cluster/membership/identity_service.h"
#include "cluster/membership/membership_admin.h"
#include "cluster/membership/roster.h"

namespace kiwi::request {
struct RequestPath;
}

namespace kiwi::membership {

struct Services {
  // The pointers must outlive the struct.
  struct Dependencies {
    LocalNode local;
    request::RequestPath* path;
    connection::ClientRegistry* clients;
    scheduler::PriorityChannel* channel;
    acl::AuditLog* audit;
    sentinel::SentinelService* sentinel;
    replicas::ReplicationFeed* feed;
    raft::Member self;
    identity::Peers peers;
    ClientAddress client_address;
    Presentation presentation;
    std::string sentinel_name;
    std::function<void()> request_restart;  // Asks for a clean restart of the process.
    std::function<void(health::ConditionList&)> check_conditions;  // See HealthCheck.
  };

  explicit Services(const Dependencies& in);

  // Runs the periodic work. Call it several times a second on the first net loop.
  void Tick() {
    if (local.cluster != nullptr) local.cluster->Maintain(planned_stop.Leaving());
    cluster_watch.Tick();
    isolation_watch.Tick();
    divergence_watch.Tick();
  }

  // Applies the options that may change at run time. Call it once the node has started.
  void SetOptions(const MemberOptions& options) {
    divergence_watch.Configure(options.checksum_interval_ms, options.auto_repair);
    cluster_watch.SetMinReplicas(options.min_replicas);
    if (local.cluster != nullptr)
      local.cluster->transfer().SetRate(options.snapshot_bytes_per_second);
  }

  void AddStats(metrics::Report& out);

  const LocalNode local;
  HealthCheck health;
  PlannedStop planned_stop{local, &health};
  Roster roster;
  IdentityService identity;
  MembershipAdmin admin;
  ClusterWatch cluster_watch;
  IsolationWatch isolation_watch;
  DivergenceWatch divergence_watch;
};

}  // namespace kiwi::membership
