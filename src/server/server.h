// Assembles a Kiwi server, starts it and stops it.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>

#include "base/function_ref.h"
#include "config/config.h"
#include "server/components.h"

namespace kiwi::shards {
class RefusingBus;
}

namespace kiwi::engine {
class Engine;
}

namespace kiwi::search {
class ShardedSearch;
}

namespace kiwi::server {

// The part of the shutdown timeout that is reserved for syncing the log and joining the threads.
inline constexpr int64_t kClosingMs = 3000;

// One thread constructs, starts and stops the server. Any thread may call the other methods.
class Server {
 public:
  // `config`, `clock` and `hooks.faults` must outlive the server.
  Server(const ServerOptions& options, std::unique_ptr<engine::Engine> engine,
         config::Config* config, Clock* clock, const ProcessHooks& hooks);
  ~Server();

  // Binds the ports, starts the Raft node, and then accepts clients. A sole voter has replayed its
  // log when this returns, unless ProcessHooks::stop_requested has ended the wait; the caller must
  // then stop the server. After an error the server is stopped.
  Status Start();
  // Begins the shutdown: the node stops being ready, and hands over the leadership. Idempotent.
  void StepDown();
  // Calls StepDown. Then refuses new requests, lets running ones finish until kClosingMs before the
  // shutdown timeout, closes the log, and joins all threads but that of the checkpoints.
  // Idempotent. The destructor calls it.
  void Stop();
  // Call after Stop. Writes a checkpoint if that is quicker than the replay at the next start.
  // Gives up shortly before the shutdown timeout, or as soon as `hurried` returns true.
  void WriteLastCheckpoint(FunctionRef<bool()> hurried);

  void SetShutdownTimeout(int64_t ms) { shutdown_timeout_ms_ = ms; }
  int64_t shutdown_timeout_ms() const { return shutdown_timeout_ms_; }

  Components& parts() { return parts_; }

 private:
  void FollowUsers();
  Status StartComponents();
  // Answers LOADING until a sole voter has replayed its log. Returns false if a stop comes first.
  Result<bool> ReplayWhileServing();
  // Starts the health check, the metrics endpoint and the net loops.
  Status ServeClients();

  Components parts_;

  // Null on a node that cannot be part of a shard.
  std::unique_ptr<shards::Sharding> sharding_;
  std::unique_ptr<search::ShardedSearch> sharded_search_;
  std::unique_ptr<shards::RefusingBus> no_sharding_;

  std::atomic<int64_t> shutdown_timeout_ms_{0};
  std::optional<int64_t> stop_deadline_ns_;  // For running requests. Set by StepDown.
  bool stopped_ = false;
};

}  // namespace kiwi::server
