// Nodes with a transport, a bus and a router each, in one process, on loopback.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <future>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "cluster/shards/node/bus.h"
#include "testing/manual_clock.h"
#include "unit/raft/transport/transport_test_util.h"

namespace kiwi::shards {

inline constexpr uint64_t kTestCluster = 5;
using TextMethod = rpc::Method<std::string, std::string>;
using TextReply = rpc::Done<std::string>;

class FakeSelf final : public Self {
 public:
  explicit FakeSelf(uint64_t id) : id_(id) {}

  std::shared_ptr<const ShardState> state() const override {
    MutexLock lock(mu_);
    return state_;
  }
  uint64_t id() const override { return id_; }
  uint64_t leader() const override { return leadership().node; }
  bool fenced() const override { return false; }
  Group group() const override {
    MutexLock lock(mu_);
    return group_;
  }
  Leadership leadership() const override {
    MutexLock lock(mu_);
    return leadership_;
  }
  std::vector<Address> peers() const override { return {}; }

  void Join(uint64_t cluster_id, ShardId shard, std::vector<ShardInfo> shards = {},
            uint64_t generation = 1) {
    MutexLock lock(mu_);
    state_ = std::make_shared<ShardState>(
        ShardState{.id = shard, .directory = {.shards = std::move(shards)}});
    group_ = {.cluster_id = cluster_id, .shard = shard, .generation = generation};
  }
  void Follow(Leadership leadership) {
    MutexLock lock(mu_);
    leadership_ = std::move(leadership);
  }

 private:
  const uint64_t id_;
  mutable Mutex mu_;
  std::shared_ptr<const ShardState> state_ KIWI_GUARDED_BY(mu_) = std::make_shared<ShardState>();
  Group group_ KIWI_GUARDED_BY(mu_);
  Leadership leadership_ KIWI_GUARDED_BY(mu_);
};

struct BusNode {
  explicit BusNode(uint64_t id = 1, const std::function<void(raft::TransportOptions&)>& adjust = {})
      : raft(id, adjust), self(id) {
    self.Join(kTestCluster, 1);
  }
  ~BusNode() { raft.transport->Stop(); }

  void Start() { raft.Start(); }
  Address address() const { return {"127.0.0.1", raft.options.port}; }
  NodeInfo info() const { return {.id = self.id(), .address = address()}; }

  raft::TestNode raft;
  FakeSelf self;
  ManualClock clock{0};
  Bus bus{&raft.transport->calls(), &self,
          [] { return Status(StatusCode::kBusy, "not checked in"); }};
  Router router{&self, &bus, &clock};
};

// Returns a callback that fulfils `*future`.
inline TextReply Into(std::future<Result<std::string>>* future) {
  const auto promise = std::make_shared<std::promise<Result<std::string>>>();
  *future = promise->get_future();
  return [promise](Result<std::string> result) { promise->set_value(std::move(result)); };
}

// Returns the value, or the name of the error's code.
inline std::string Shown(const Result<std::string>& result) {
  return result.ok() ? *result : std::string(StatusCodeName(result.status().code()));
}

}  // namespace kiwi::shards
