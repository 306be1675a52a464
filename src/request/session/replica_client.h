// Holds the state of a client that replicates from this node with SYNC or PSYNC.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>

#include "commands/views/replica_view.h"
#include "connection/client_registry.h"
#include "pubsub/subscriptions.h"
#include "replication/feed.h"

namespace kiwi::request {

// The object belongs to the thread that runs the client's batch, or else to the client's loop.
class ReplicaClient final : public commands::ReplicaView {
 public:
  // The arguments must outlive this object. `subscriptions` owns the client's push queue.
  ReplicaClient(replication::ReplicationFeed* feed, pubsub::Subscriptions* subscriptions,
                connection::ClientRecord* record)
      : feed_(*feed), subscriptions_(*subscriptions), record_(*record) {}
  ~ReplicaClient() override { End(); }

  void End() {
    if (!follows_) return;
    follows_ = false;
    feed_.Remove(*subscriptions_.queue());
    record_.SetFlag(connection::ClientRecord::kReplica, false);
  }

  // --- commands::ReplicaView ---
  commands::ReplicaOptions& options() override { return options_; }
  bool follows() const override { return follows_; }
  void Follow() override {
    if (follows_) return;
    Begin();
    feed_.Add(subscriptions_.shared_queue(), options_);
  }
  std::optional<commands::StreamPosition> Start(uint64_t index) override {
    auto position = feed_.Start(*subscriptions_.queue(), index);
    record_.SetFlag(connection::ClientRecord::kSynchronized, position.has_value());
    return position;
  }
  bool Resume(const commands::StreamPosition& position) override {
    Begin();
    const bool resumed = feed_.Resume(subscriptions_.shared_queue(), position, options_);
    record_.SetFlag(connection::ClientRecord::kSynchronized, resumed);
    if (!resumed) End();
    return resumed;
  }
  void Acknowledge(uint64_t offset) override {
    record_.acknowledged.store(offset, std::memory_order_relaxed);
  }

 private:
  void Begin() {
    follows_ = true;
    subscriptions_.MakeQueue();
    subscriptions_.queue()->ServeReplica();
    record_.SetFlag(connection::ClientRecord::kReplica, true);
  }

  replication::ReplicationFeed& feed_;
  pubsub::Subscriptions& subscriptions_;
  connection::ClientRecord& record_;
  commands::ReplicaOptions options_;
  bool follows_ = false;
};

}  // namespace kiwi::request
