#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/node/bus.h"
#include "shard/node/self.h"

namespace kiwi::shard {

// Tracks the leader of each shard in memory, and sends requests there. Thread-safe.
class Router {
 public:
  // A term that has not been confirmed for this long yields to a lower one, because a shard that
  // was restored from a backup may have lower terms than before.
  static constexpr int64_t kTermTrustedMs = 3000;

  // The pointers must outlive the router, and the router must exist until the transport has stopped.
  Router(const Self* self, Bus* bus, Clock* clock) : self_(*self), bus_(*bus), clock_(*clock) {}

  // Records the leader of a term, unless that of a later term is known. Ignores node 0.
  void NoteLeader(ShardId shard, uint64_t node, uint64_t term);
  // Returns the shard's last known leader, or else any of its nodes. Returns nullopt for an unknown shard.
  std::optional<NodeInfo> LeaderOf(ShardId shard) const;
  // Returns LeaderOf the shard that owns the slot.
  std::optional<NodeInfo> OwnerOf(uint16_t slot) const;

  // Like Bus::Call, for a handler of Bus::HandleOnLeader. The shard may be this node's own. Follows
  // the hints of nodes that do not lead. Fails with kNotLeader if none leads, and with kNotFound
  // for an unknown shard.
  //
  // Another node is tried only if the request has certainly not been handled. After any other
  // kNetwork, the next call starts with another node. Requests keep their order only while their
  // first node is the leader.
  void CallLeader(ShardId shard, Method method, std::string request, int64_t timeout_ms,
                  Bus::Reply done);

 private:
  struct Route {
    Leadership leader;
    int64_t noted_ms = 0;
    std::optional<Address> silent;  // the last node that failed, if none has answered since
  };
  struct Search;

  void Note(ShardId shard, const Leadership& leader);
  // Returns the node with which a call begins. Its port is 0 if any node will do.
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
};

}  // namespace kiwi::shard
