// The services of a server that all of its sessions share. They outlive the sessions.
#pragma once

#include <functional>

#include "base/status.h"

namespace kiwi::commands {
class AclUsers;
}
namespace kiwi::keyspace {
class Keyspace;
}
namespace kiwi::net {
class LoopPool;
}

namespace kiwi::server {

class BlockedClients;
class Breaker;
class ClientGate;
class ClientSettings;
class Dispatcher;
class Executor;
class Monitors;
class Pubsub;
class ReplicationFeed;
class SessionState;
class StageStats;
class Stats;
class Tracking;
struct Backpressure;

struct SessionServices {
  Executor* executor = nullptr;
  Dispatcher* dispatcher = nullptr;
  const ClientSettings* settings = nullptr;
  const commands::AclUsers* users = nullptr;
  const keyspace::Keyspace* keyspace = nullptr;  // for the settings that are equal on all nodes
  BlockedClients* blocked = nullptr;
  Pubsub* pubsub = nullptr;
  Monitors* monitors = nullptr;
  Tracking* tracking = nullptr;
  ReplicationFeed* feed = nullptr;
  const ClientGate* gate = nullptr;
  const Breaker* breaker = nullptr;
  Backpressure* backpressure = nullptr;
  net::LoopPool* loops = nullptr;
  Stats* stats = nullptr;
  StageStats* stages = nullptr;
  std::function<void(const SessionState&, const Status& reason)> on_closed;  // its connection is
};

}  // namespace kiwi::server
