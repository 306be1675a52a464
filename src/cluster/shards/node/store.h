// Gives the parts of this node the state of its shard, and changes that state through the log.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "cluster/shards/core/state.h"
#include "keyspace/records.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::shards {

// The ACL user on whose behalf a change is logged, with the digest of that user's record on the
// client's node. `user` is empty for the server's own changes.
struct Actor {
  std::string user;
  uint64_t digest = 0;

  static auto Fields(auto& a) { return std::tie(a.user, a.digest); }
};

// Thread-safe.
class Store final : public keyspace::RecordListener {
 public:
  using Done = std::function<void(Status)>;

  // Create the store before the node starts. The pointers must outlive it.
  Store(keyspace::Records* records, raft::Node* node);

  // Returns the state that this node has applied, which may lag the log. Never null.
  std::shared_ptr<const ShardState> state() const;
  // Returns the applied version of the users, functions and settings (commands::SharedVersion).
  uint64_t users_version() const { return users_version_; }
  // Adds a callback that runs after each change, with all stripes held. It must be quick, and take
  // no stripe lock. Call before the node starts.
  void Subscribe(std::function<void()> on_change) { subscribers_.push_back(std::move(on_change)); }

  // Proposes an internal command, and calls `done` once, on any thread. `done` must not wait. It
  // gets:
  // - ok, if this node has applied the command and its reply is not an error;
  // - kBusy or kInvalidArgument, if the command has replied with TRYAGAIN or ERR;
  // - kUnavailable, if the proposal has failed. It may still take effect.
  // If the command adds `growth` bytes of keys, it gets a lower priority, and yields to the writes
  // of clients.
  void Propose(std::vector<std::string> args, Done done, uint64_t growth = 0);
  // Works like Propose, but `done` gets kBusy if the actor's ACL record has changed by the time the
  // command is applied.
  void ProposeFor(const Actor& actor, const std::vector<std::string>& args, Done done);
  // Proposes a command for the client that this thread serves, so that the user's permissions are
  // checked when it is applied. Waits for the result, which is as for Propose. The caller must hold
  // no stripe, and must not be a net loop.
  Status Execute(const std::vector<std::string>& args);

 private:
  void OnRecordChanged(std::string_view name, const std::string* text) override;
  void OnRecordsReplaced() override;

  const keyspace::Records& records_;
  raft::Node& node_;
  std::vector<std::function<void()>> subscribers_;
  std::atomic<uint64_t> users_version_;
  mutable Mutex mu_;
  std::shared_ptr<const ShardState> state_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shards
