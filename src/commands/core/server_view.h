// Gives command handlers access to the parts of the server. Their classes are only forward-declared
// here: each feature keeps its commands in its own folder, and includes the headers that it needs.
#pragma once

#include <functional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "commands/core/cluster_state.h"
#include "keyspace/keyspace.h"

namespace kiwi {

namespace acl {
class AclUsers;
class AuditLog;
class ConfiguredUsers;
}  // namespace acl
namespace backup {
struct Backups;
}
namespace config {
class Config;
}
namespace connection {
class ClientRegistry;
}
namespace membership {
struct Services;
}
namespace metrics {
class History;
class Registry;
}  // namespace metrics
namespace peers {
class PeerCalls;
}
namespace pubsub {
class Invalidations;
}
namespace replicas {
class DataFileMaker;
class ReplicationFeed;
}  // namespace replicas
namespace request {
struct RequestPath;
class Stats;
}  // namespace request
namespace search {
class Service;
class ShardedSearch;
}  // namespace search
namespace server {
struct Components;
class Faults;
}  // namespace server
namespace shards {
class Sharding;
}
namespace monitoring {
struct Services;
}
namespace tls {
class Store;
}

}  // namespace kiwi

namespace kiwi::commands {

class PubsubView;

// Access to the replicated data for commands that declare no keys, such as DEBUG DIGEST and ACL
// SETUSER. Implementations are thread-safe.
class KeyspaceView {
 public:
  virtual ~KeyspaceView() = default;
  // Runs `read` on database `db` with `stripes` locked in shared mode. Takes no locks if the
  // calling thread already holds stripe locks, as it does in a transaction.
  virtual void Read(int db, keyspace::StripeSet stripes, FunctionRef<void(keyspace::Db&)> read) = 0;
  // Executes a write on database `db`, blocks until it is durable, and returns its RESP2 reply.
  // Inside a transaction it does nothing and returns an empty string.
  virtual std::string Write(int db, std::span<const std::string_view> args) = 0;
  // Blocks until this node has applied every write that any node acknowledged before the call.
  // Returns kBusy if no leader confirms the commit index in time.
  virtual Status CatchUp() = 0;
  // Returns the index of the last log entry that is visible to reads.
  virtual uint64_t AppliedIndex() = 0;
  // Returns true if other members answer reads too, and can say when they last read a key.
  virtual bool SharesAccessTimes() = 0;
};

// A change to the ACL users, functions or settings of a sharded cluster (commands/shared_state.h).
struct SharedChange {
  std::vector<std::string> args;  // A write that IsSharedChange accepts.
  // The calling ACL user. The write takes effect only if the user's metadata item on the first
  // shard matches `user_digest`.
  std::string user;
  uint64_t user_digest = 0;

  static auto Fields(auto& c) { return std::tie(c.args, c.user, c.user_digest); }
};

struct SharedOutcome {
  // The write's RESP2 reply. Empty if the write was skipped because the ACL user's metadata item on
  // the first shard does not match SharedChange::user_digest. In that case this node has since
  // received the current item.
  std::string reply;
  // The error for the client if the change is stored but has not reached all shards. Otherwise
  // empty.
  std::string incomplete;
};

// Lets a node of any shard change the state that all shards share. Implementations are thread-safe.
class SharedView {
 public:
  virtual ~SharedView() = default;

  // Returns true if this node is part of a shard.
  virtual bool active() const = 0;
  // Sends a change to the first shard, and waits up to a few seconds until all shards and this node
  // have applied it. The caller must not hold any stripe lock, and must not run on a net loop.
  virtual SharedOutcome Change(const SharedChange& change) = 0;
};

// The parts of the server that handlers may use. The objects are not owned, are thread-safe, and
// outlive every command.
struct ServerView {
  Clock* clock = nullptr;  // The machine's clock, not the replicated one.
  bool cluster_enabled = false;
  config::Config* config = nullptr;
  const tls::Store* tls = nullptr;
  acl::AclUsers* users = nullptr;
  acl::ConfiguredUsers* configured_users = nullptr;
  acl::AuditLog* audit = nullptr;
  connection::ClientRegistry* clients = nullptr;
  peers::PeerCalls* peers = nullptr;
  pubsub::Invalidations* invalidations = nullptr;
  replicas::DataFileMaker* data_files = nullptr;
  replicas::ReplicationFeed* feed = nullptr;
  request::RequestPath* path = nullptr;
  membership::Services* membership = nullptr;
  backup::Backups* backups = nullptr;
  shards::Sharding* sharding = nullptr;  // Null on a node that cannot be part of a shard.
  search::Service* search = nullptr;
  search::ShardedSearch* sharded_search = nullptr;  // Null if `sharding` is null.
  server::Faults* faults = nullptr;                 // Null unless fault.enabled was set at startup.
  server::Components* components = nullptr;
  request::Stats* counters = nullptr;
  metrics::Registry* statistics = nullptr;
  const metrics::History* history = nullptr;
  monitoring::Services* monitoring = nullptr;

  // Abstract interfaces, because lower layers are not allowed to include the implementations.
  KeyspaceView* keyspace = nullptr;
  PubsubView* pubsub = nullptr;
  SharedView* shared = nullptr;  // Null if `sharding` is null.
  std::function<ClusterState()> describe_cluster = {};
  std::function<bool()> is_loading = [] { return false; };
  std::function<uint64_t()> feature_level;  // The cluster's level, as far as this node knows.
  std::function<void()> before_deferred_reply = {};  // Blocks during DEBUG PAUSE-READS.
};

}  // namespace kiwi::commands
