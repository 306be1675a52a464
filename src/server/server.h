// Assembles a Kiwi server, starts it and stops it.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>

#include "base/mutex.h"
#include "config/config.h"
#include "membership/membership_admin.h"
#include "server/admin/client_admin.h"
#include "server/admin/config_admin.h"
#include "server/admin/debug_hooks.h"
#include "server/admin/keyspace_admin.h"
#include "server/admin/persistence_admin.h"
#include "server/components.h"
#include "server/stats/cluster_reporter.h"
#include "server/stats/diagnostics.h"
#include "server/stats/info_collector.h"

namespace kiwi::shard {
class RefusingBus;
}

namespace kiwi::server {

class Sharding;

// This much of the shutdown timeout is reserved for syncing the log and joining the threads.
inline constexpr int64_t kClosingMs = 3000;

// Connects a server to its process. Any thread may call the functions, so they must not block.
struct ProcessHooks {
  std::function<void()> request_shutdown;
  std::function<void()> request_restart;
  // Start calls it once the data are loaded, before it binds the metrics port. It may wait.
  std::function<void()> loaded = [] {};
  commands::FaultView* faults = nullptr;  // It is null unless fault injection is enabled.
};

// One thread constructs, starts and stops the server. Any thread may call the other methods.
class Server {
 public:
  // `config`, `clock` and `hooks.faults` must outlive the server.
  Server(const ServerOptions& options, std::unique_ptr<request::Engine> engine,
         config::Config* config, Clock* clock, const ProcessHooks& hooks);
  // Calls Stop.
  ~Server();

  // Binds the ports, starts the Raft node, and then accepts clients. After an error the server is
  // stopped.
  Status Start();
  // Refuses new requests, lets running ones finish until kClosingMs before the shutdown timeout, and
  // joins all threads. Further calls do nothing.
  void Stop();

  void SetShutdownTimeout(int64_t ms) { shutdown_timeout_ms_ = ms; }
  int64_t shutdown_timeout_ms() const { return shutdown_timeout_ms_; }

  Components& parts() { return parts_; }

 private:
  void FollowUsers();
  Status StartComponents();

  commands::ServerView view_;
  Components parts_;

  // These members implement the interfaces in view_.
  ConfigAdmin config_;
  ClientAdmin clients_;
  PersistenceAdmin persistence_;
  KeyspaceAdmin keyspace_;
  ClusterReporter cluster_;
  InfoCollector info_;
  Diagnostics diagnostics_;
  membership::MembershipAdmin membership_;
  DebugHooks debug_;
  std::unique_ptr<Sharding> sharding_;  // It may be null.
  std::unique_ptr<shard::RefusingBus> no_sharding_;

  const ProcessHooks hooks_;
  std::atomic<int64_t> shutdown_timeout_ms_{10'000};
  bool stopped_ = false;
};

}  // namespace kiwi::server
