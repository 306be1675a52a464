// Creates and connects the services of this folder that every server runs, with or without peers.
#pragma once

#include <functional>
#include <string>
#include <utility>

#include "cluster/membership/cluster.h"
#include "cluster/membership/cluster_watch.h"
#include "cluster/membership/divergence_watch.h"
#include "cluster/membership/health_check.h"
#include "cluster/membership/identity_service.h"
#include "cluster/membership/membership_admin.h"
#include "cluster/membership/roster.h"
#include "request/request_path.h"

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
    bool cluster_enabled;
    std::string sentinel_name;
    std::function<void()> request_restart;  // Asks for a clean restart of the process.
  };

  explicit Services(const Dependencies& in)
      : local(in.local),
        roster(in.local, in.client_address, in.cluster_enabled, in.sentinel_name),
        health(in.local),
        identity(in.local, in.self, in.peers, in.audit),
        admin(in.local, &health, &identity, in.request_restart),
        cluster_watch(&roster, &in.path->dispatcher, &in.path->admission, &in.path->pubsub,
                      in.sentinel, in.feed, &identity, in.local),
        isolation_watch(&in.local.node(), in.clients, &in.path->breaker, in.local.clock),
        divergence_watch(in.local, &in.path->admission, in.clients, in.channel) {}

  // Runs the periodic work. Call it several times a second on the first net loop.
  void Tick() {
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
  Roster roster;
  HealthCheck health;
  IdentityService identity;
  MembershipAdmin admin;
  ClusterWatch cluster_watch;
  IsolationWatch isolation_watch;
  DivergenceWatch divergence_watch;
};

}  // namespace kiwi::membership
