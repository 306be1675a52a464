// Lists the services that all sessions of a server share. They must outlive the sessions.
#pragma once

#include <functional>

#include "base/status.h"
#include "base/strangers.h"

namespace kiwi::acl {
class AclUsers;
class AuditLog;
}  // namespace kiwi::acl
namespace kiwi::keyspace {
class Keyspace;
}
namespace kiwi::net {
class LoopPool;
}

namespace kiwi::connection {
class ClientSettings;
}
namespace kiwi::pubsub {
class Monitors;
class Pubsub;
class Tracking;
}  // namespace kiwi::pubsub
namespace kiwi::replication {
class ReplicationFeed;
}

namespace kiwi::request {

class BlockedClients;
class Breaker;
class ClientGate;
class Dispatcher;
class BatchRunner;
class SessionState;
class StageStats;
class Stats;
struct Backpressure;

struct SessionServices {
  BatchRunner* runner = nullptr;
  Dispatcher* dispatcher = nullptr;
  const connection::ClientSettings* settings = nullptr;
  const acl::AclUsers* users = nullptr;
  acl::AuditLog* audit = nullptr;
  LoginThrottle* logins = nullptr;
  std::function<bool()> users_are_current;       // Authorizer::UsersAreCurrent
  const keyspace::Keyspace* keyspace = nullptr;  // Holds the cluster-wide settings.
  BlockedClients* blocked = nullptr;
  pubsub::Pubsub* pubsub = nullptr;
  pubsub::Monitors* monitors = nullptr;
  pubsub::Tracking* tracking = nullptr;
  replication::ReplicationFeed* feed = nullptr;
  const ClientGate* gate = nullptr;
  const Breaker* breaker = nullptr;
  Backpressure* backpressure = nullptr;
  net::LoopPool* loops = nullptr;
  Stats* stats = nullptr;
  StageStats* stages = nullptr;
  // A session calls this on its loop when its connection has closed.
  std::function<void(const SessionState&, const Status& reason)> on_closed;
};

}  // namespace kiwi::request
