#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <tuple>
#include <utility>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/state.h"

namespace kiwi::raft {
class Node;
}  // namespace kiwi::raft

namespace kiwi::shard {

class Store;

struct Leadership {
  uint64_t node = 0;  // 0 if no leader is known
  uint64_t term = 0;
  Address address;  // port 0 if unknown

  static auto Fields(auto& l) { return std::tie(l.node, l.term, l.address); }
};

// Identifies the node's Raft group. The cluster id of a blank node is 0.
struct Group {
  uint64_t cluster_id = 0;
  ShardId shard = kNoShard;
  uint64_t generation = 0;

  static auto Fields(auto& g) { return std::tie(g.cluster_id, g.shard, g.generation); }
};

// This node's state, leader and peers. Implementations are thread-safe, and never wait for a disk.
class Self {
 public:
  virtual ~Self() = default;

  virtual std::shared_ptr<const ShardState> state() const = 0;
  virtual uint64_t id() const = 0;
  // Returns the id of the shard's leader, or 0. Takes no lock.
  virtual uint64_t leader() const = 0;
  // Returns true once this node knows that it was removed, or that its generation has ended. Takes
  // no lock.
  virtual bool barred() const = 0;
  // These take the lock of the Raft core.
  virtual Group group() const = 0;
  virtual Leadership leadership() const = 0;
  virtual std::vector<Address> peers() const = 0;  // the other members of the shard
};

class RaftSelf final : public Self {
 public:
  // The pointers must outlive this object.
  RaftSelf(const Store* store, raft::Node* node, std::function<bool()> barred)
      : store_(*store), node_(*node), barred_(std::move(barred)) {}

  std::shared_ptr<const ShardState> state() const override;
  uint64_t id() const override;
  uint64_t leader() const override;
  bool barred() const override { return barred_(); }
  Group group() const override;
  Leadership leadership() const override;
  std::vector<Address> peers() const override;

 private:
  const Store& store_;
  raft::Node& node_;
  const std::function<bool()> barred_;
};

}  // namespace kiwi::shard
