// Keeps clients away from a shard that has lost all its disks. Such a shard looks like a new cluster, which would
// serve all slots. Two signs tell it apart: the option shard.required, and calls of nodes that take it for a shard.
//
// A shard that has lost only a part of its log is detached instead (shard/core/reconnect.h). The guard logs that,
// and detaches a shard that turns out to have missed a reconnection.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>

#include "base/status.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class LossGuard {
 public:
  // The guard calls the functions in Start, and then on its own thread.
  struct Host {
    bool shard_required = false;
    std::function<void(bool)> await_shard;     // It gets each new value of awaits_shard().
    std::function<void(bool)> refuse_clients;  // It gets true while the mistaken calls go on.
  };

  // Create the guard before the server starts.
  LossGuard(const LocalShard& local, Host host);

  // Call this before clients are served.
  Status Start();
  void Stop() { thread_.Stop(); }

  // Returns true while a shard is required, and this cluster has never been seen as a shard or with keys. A cluster
  // with keys has lost nothing, and goes on serving until it becomes the first shard.
  bool awaits_shard() const { return awaits_shard_; }

 private:
  bool HoldsKeys() const;
  void WatchForShard();
  void WatchForMistakenCalls();
  void DetachIfSuperseded();
  void WatchForDetachment();

  const LocalShard local_;
  const Host host_;
  std::atomic<bool> awaits_shard_;
  // Only the thread uses these.
  int64_t mistaken_until_ns_ = 0;
  bool mistaken_ = false;
  bool detached_ = false;
  ServiceThread thread_;
};

}  // namespace kiwi::shard
