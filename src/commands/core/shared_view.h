// Changes the users, functions and settings of a sharded cluster (shard/log/shared_state.h).
#pragma once

#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

namespace kiwi::commands {

struct SharedChange {
  std::vector<std::string> args;  // IsSharedChange holds for this write.
  // The write has no effect unless the first shard's record of the client's user has this digest.
  std::string user;
  uint64_t user_digest = 0;

  static auto Fields(auto& c) { return std::tie(c.args, c.user, c.user_digest); }
};

struct SharedOutcome {
  // This is the write's reply in RESP2. It is empty if the first shard has another record of the user. This
  // node then has that record too.
  std::string reply;
  // This error for the client is not empty if the change is stored, but has not reached all shards.
  std::string incomplete;
};

// Implementations are thread-safe.
class SharedView {
 public:
  virtual ~SharedView() = default;

  // Returns true if this node is part of a shard.
  virtual bool active() const = 0;
  // Passes a change to the first shard, and waits for some seconds until all shards and this node have it.
  // The caller must hold no stripe, and be no net loop.
  virtual SharedOutcome Change(const SharedChange& change) = 0;
};

}  // namespace kiwi::commands
