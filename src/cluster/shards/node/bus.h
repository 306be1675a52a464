// Requests between the nodes of different shards. Bus calls a node by its address, and Router finds
// a shard's leader. Requests go to the raft.port, so they get the same protection as the traffic
// within a shard: authentication by raft.secret, and TLS if it is configured.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/rpc/rpc.h"
#include "base/status.h"
#include "cluster/shards/core/state.h"
#include "raft/identity/protocol.h"
#include "raft/transport/calls.h"

namespace kiwi::raft {
class Node;
}  // namespace kiwi::raft

namespace kiwi::shards {

class Store;

struct Leadership {
  uint64_t node = 0;  // 0 if no leader is known
  uint64_t term = 0;
  Address address;  // port 0 if unknown

  static auto Fields(auto& l) { return std::tie(l.node, l.term, l.address); }
};

// Identifies the node's Raft group. The cluster id of an uninitialized node is 0.
struct Group {
  uint64_t cluster_id = 0;
  ShardId shard = kNoShard;
  uint64_t generation = 0;

  static auto Fields(auto& g) { return std::tie(g.cluster_id, g.shard, g.generation); }
};

// The interface through which the bus reads this node's state, leader and peers. Implementations
// must be thread-safe, and must never wait for a disk.
class Self {
 public:
  virtual ~Self() = default;

  virtual std::shared_ptr<const ShardState> state() const = 0;
  virtual uint64_t id() const = 0;
  // Returns the id of the shard's leader, or 0. Takes no lock.
  virtual uint64_t leader() const = 0;
  // Returns true once this node knows that it was removed, or that a recovery has replaced its
  // shard. Takes no lock.
  virtual bool fenced() const = 0;
  // The next three methods take the lock of the Raft core.
  virtual Group group() const = 0;
  virtual Leadership leadership() const = 0;
  virtual std::vector<Address> peers() const = 0;  // the other members of the shard
};

class RaftSelf final : public Self {
 public:
  // The pointers must outlive this object.
  RaftSelf(const Store* store, raft::Node* node, std::function<bool()> fenced)
      : store_(*store), node_(*node), fenced_(std::move(fenced)) {}

  std::shared_ptr<const ShardState> state() const override;
  uint64_t id() const override;
  uint64_t leader() const override;
  bool fenced() const override { return fenced_(); }
  Group group() const override;
  Leadership leadership() const override;
  std::vector<Address> peers() const override;

 private:
  const Store& store_;
  raft::Node& node_;
  const std::function<bool()> fenced_;
};

// A node that Bus calls. Unless `shard` is kNoShard, a node of another shard refuses the call.
struct Target {
  Address address;
  ShardId shard = kNoShard;
};

struct RequestHead;

// The carrier of the methods between shards (base/rpc). A node may call itself. Requests with the
// same method and address arrive in order. Besides the errors of raft::Calls, a call fails with
// kConfig if the called node refuses this one, or if this node is fenced. Thread-safe.
class Bus final : public rpc::Server, public rpc::Client<Target>, private raft::Callee {
 public:
  struct Delivery {
    // If false, no handler has received the request, and none ever will.
    bool maybe_handled = false;
    std::optional<Leadership> leader;  // Set if a node has accepted a request meant for a leader.
  };
  using Outcome = std::function<void(Result<std::string>, const Delivery&)>;

  // Create the bus before the transport starts, and destroy it after the transport has stopped. The
  // pointers must outlive the bus. `check_serves` admits the methods with rpc::kNeedsCheckIn.
  Bus(raft::Calls* calls, const Self* self, std::function<Status()> check_serves);

  // Calls `watch` for each request from a cluster to which this node does not belong, passing the
  // shard that the caller believes this node belongs to. Call before the server starts.
  void WatchStrangers(std::function<void(ShardId)> watch) { watch_ = std::move(watch); }
  void Send(const Target& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override;
  // Works like Send, but tells the Router whether it may try another node.
  void Try(const Target& to, const rpc::Spec& method, std::shared_ptr<const std::string> request,
           Outcome done);

  // If another node has reported that a recovery replaced this shard, returns the new generation's
  // id and clears it. Returns 0 if there has been no such report since the last call.
  uint64_t TakeSuccessor() { return successor_->exchange(0); }
  // Returns the address of the most recent caller from another shard. Callers are recorded only
  // while this node's directory lists no other shard.
  std::optional<Address> LastCaller() const KIWI_EXCLUDES(mu_);

 private:
  // Returns the reason for refusing the request, if there is one.
  Status Admit(const RequestHead& head, const rpc::Spec& method) const;
  void OnCall(std::string_view bytes, std::string body, Reply reply) override;

  raft::Calls& calls_;
  const Self& self_;
  // The value for TakeSuccessor. Shared with running calls, which may end after the bus is
  // destroyed.
  const std::shared_ptr<std::atomic<uint64_t>> successor_ =
      std::make_shared<std::atomic<uint64_t>>(0);
  mutable Mutex mu_;
  std::optional<Address> last_caller_ KIWI_GUARDED_BY(mu_);
  std::function<void(ShardId)> watch_;  // Constant once the transport runs.
};

// Takes the place of Bus on a node without cluster-enabled, and refuses all requests. It still
// passes each caller to a callback: if this node's disk predates sharding, such calls are the only
// way for the node to learn that it belongs to a shard.
class RefusingBus final : private raft::Callee {
 public:
  // Called on the transport's thread with the Group of each caller from another shard.
  using Watch = std::function<void(const Group&)>;

  // Create this object before the transport starts, and destroy it after the transport has stopped.
  // `calls` must outlive the object.
  RefusingBus(raft::Calls* calls, Watch watch);

 private:
  void OnCall(std::string_view bytes, std::string body, Reply reply) override;

  const Watch watch_;
};

// Tracks the leader of each shard in memory, and calls it over the Bus. The shard may be this
// node's own. A call follows redirects, and fails with kNotLeader if it finds no leader, or with
// kNotFound for an unknown shard.
//
// Another node is tried only if the request has certainly not been handled. After kUnknownOutcome,
// the next call starts with another node. Requests stay in order only as long as the first node
// tried is the leader. Thread-safe.
class Router final : public rpc::Client<ShardId> {
 public:
  // If a known leader has not been confirmed for this long, the router accepts a leader with a
  // lower term. A shard's term can go back when the shard is restored from a backup.
  static constexpr int64_t kTermTrustedMs = 3000;
  // An introduction overrules the directory for this long, which lets the shards meet and store the
  // new addresses. It must expire, because the nodes may move again.
  static constexpr int64_t kIntroductionMs = 30'000;

  // The pointers must outlive the router, and the router must exist until the transport has
  // stopped.
  Router(const Self* self, Bus* bus, Clock* clock) : self_(*self), bus_(*bus), clock_(*clock) {}

  // Records `node` as the shard's leader in `term`, unless a leader with a later term is known.
  // Does nothing if `node` is 0.
  void NoteLeader(ShardId shard, uint64_t node, uint64_t term);
  // Records the addresses from an operator's identity::Introduce, in place of any earlier ones.
  void NoteWhereabouts(std::span<const identity::Whereabouts> nodes);
  // Returns `shard` with the Raft addresses at which its nodes were recently introduced.
  ShardInfo Locate(ShardInfo shard) const;
  // Returns the shard's last known leader, or else any of its nodes. Returns nullopt for an unknown
  // shard.
  std::optional<NodeInfo> LeaderOf(ShardId shard) const;
  // Returns the result of LeaderOf for the shard that owns the slot.
  std::optional<NodeInfo> OwnerOf(uint16_t slot) const;

  void Send(const ShardId& shard, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override;

 private:
  struct Route {
    Leadership leader;
    int64_t noted_ms = 0;
    // The last node that failed to answer. Cleared when any node answers.
    std::optional<Address> silent;
  };
  struct Search;

  void Note(ShardId shard, const Leadership& leader);
  // Returns the address that a call tries first. The port is 0 if any node will do.
  Address FirstChoice(const ShardInfo& shard) const;
  // Sends the request to `choice`, or else to any node that has not been tried.
  void TryNext(const std::shared_ptr<Search>& search, Address choice);
  void OnOutcome(const std::shared_ptr<Search>& search, Result<std::string> result,
                 const Bus::Delivery& delivery);
  void SetSilent(ShardId shard, std::optional<Address> node);
  int64_t NowMs() const { return clock_.MonotonicNs() / 1'000'000; }

  const Self& self_;
  Bus& bus_;
  Clock& clock_;
  mutable Mutex mu_;
  std::map<ShardId, Route> routes_ KIWI_GUARDED_BY(mu_);
  std::vector<identity::Whereabouts> introduced_ KIWI_GUARDED_BY(mu_);
  int64_t introduced_ms_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::shards
