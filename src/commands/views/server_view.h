// Lists the interfaces through which commands reach the server, so that they do not depend on it.
#pragma once

#include "acl/users.h"
#include "base/clock.h"
#include "commands/views/clients_view.h"
#include "commands/views/cluster_view.h"
#include "commands/views/config_view.h"
#include "commands/views/debug_view.h"
#include "commands/views/diagnostics_view.h"
#include "commands/views/keyspace_view.h"
#include "commands/views/persistence_view.h"

namespace kiwi::acl {
class AuditLog;
}

namespace kiwi::tls {
class Store;
}  // namespace kiwi::tls

namespace kiwi::commands {

class BalancerView;    // commands/views/balancer_view.h
class DivergenceView;  // commands/views/divergence_view.h
class FaultView;       // commands/views/fault_view.h
class MembershipView;  // commands/views/membership_view.h
class MigrationView;   // commands/views/migration_view.h
class PubsubView;      // commands/views/pubsub_view.h
class ShardsView;      // commands/views/shards_view.h
class SharedView;      // commands/views/shared_view.h

// The objects are thread-safe and outlive every command. The view does not own them.
struct ServerView {
  Clock* clock = nullptr;  // This is the machine's clock; ClusterView has the cluster's.
  acl::AclUsers* users = nullptr;
  acl::AuditLog* audit = nullptr;  // It is null if there is no audit log.
  ConfigView* config = nullptr;
  ClientsView* clients = nullptr;
  DiagnosticsView* diagnostics = nullptr;
  PersistenceView* persistence = nullptr;
  KeyspaceView* keyspace = nullptr;
  ClusterView* cluster = nullptr;
  MembershipView* membership = nullptr;
  DivergenceView* divergence = nullptr;
  PubsubView* pubsub = nullptr;
  DebugView* debug = nullptr;
  const tls::Store* tls = nullptr;
  FaultView* faults = nullptr;  // It is null unless fault.enabled was set at startup.
  // The following views are null on a node that cannot be part of a shard (server/sharding.h).
  ShardsView* shards = nullptr;
  MigrationView* migration = nullptr;
  SharedView* shared = nullptr;
  BalancerView* balancer = nullptr;
};

}  // namespace kiwi::commands
