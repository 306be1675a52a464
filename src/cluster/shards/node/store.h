// Gives this node's components access to the shard's state, and changes that state through the log.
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
#include "keyspace/metadata.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::shards {

// The ACL user on whose behalf a change is logged. `digest` is the digest of that user's metadata
// item as the client's node saw it. `user` is empty for the server's own changes.
struct Actor {
  std::string user;
  uint64_t digest = 0;

  static auto Fields(auto& a) { return std::tie(a.user, a.digest); }
};

// Thread-safe.
class Store final : public keyspace::MetadataListener {
 public:
  using Done = std::function<void(Status)>;

  // Create the store before the node starts. The pointers must outlive it.
  Store(keyspace::Metadata* metadata, raft::Node* node);

  // Returns the state that this node has applied, which may lag the log. Never null.
  std::shared_ptr<const ShardState> state() const;
  // Returns the applied version of the users, functions and settings (commands::SharedVersion).
  uint64_t users_version() const { return users_version_; }
  // Adds a callback that runs after each state change, with all stripe locks held. It must be
  // quick, and must not take a stripe lock. Call before the node starts.
  void Subscribe(std::function<void()> on_change) { subscribers_.push_back(std::move(on_change)); }

  // Proposes an internal command, and calls `done` once, on any thread. `done` must not block. It
  // receives:
  // - ok, if this node has applied the command and its reply is not an error;
  // - kBusy or kInvalidArgument, if the command has replied with TRYAGAIN or ERR respectively;
  // - kUnavailable, if the proposal has failed. The command may still take effect.
  // `growth` is the number of bytes that the command adds to the keyspace. If it is not 0, the
  // command gets a lower priority and yields to client writes.
  void Propose(const std::vector<std::string>& args, Done done, uint64_t growth = 0);
  // Works like Propose, but `done` gets kBusy if the actor's metadata item has changed by the time
  // the command is applied.
  void ProposeFor(const Actor& actor, const std::vector<std::string>& args, Done done);
  // Proposes a command on behalf of the client that this thread is serving, so that the ACL user's
  // permissions are checked when the command is applied. Waits for the result, which has the same
  // codes as for Propose. The caller must hold no stripe lock, and must not be a net loop.
  Status Execute(const std::vector<std::string>& args);

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;

  const keyspace::Metadata& metadata_;
  raft::Node& node_;
  std::vector<std::function<void()>> subscribers_;
  std::atomic<uint64_t> users_version_;
  mutable Mutex mu_;
  std::shared_ptr<const ShardState> state_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shards
