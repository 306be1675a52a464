// Knows which ACL users run the workers of job queues, which are those that have lately sent a
// blocking command to any member. An open circuit holds their requests instead of refusing them
// (docs/decisions/015-circuit-breaker.md).
//
// The knowledge bypasses the log, because a worker that finds no job writes nothing. Each node
// tells its peers about the users of its own clients.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "clients/peers/peer_calls.h"

namespace kiwi::request {

// The class is thread-safe, and no method blocks.
class QueueUsers {
 public:
  // Construct it before the first peer connects. The arguments must outlive this object.
  QueueUsers(peers::PeerCalls* peers, const runtime::Runtime* runtime);

  // Notes a blocking command from a client of this node.
  void Note(std::string_view user) KIWI_EXCLUDES(mu_);
  bool Contains(std::string_view user) const KIWI_EXCLUDES(mu_);

 private:
  struct Entry {
    int64_t until_ns = 0;            // Monotonic.
    std::optional<int64_t> told_ns;  // Unset if only clients of other nodes have blocked.
  };

  Entry& Renew(std::string_view user, int64_t now_ns) KIWI_REQUIRES(mu_);
  void TellAll(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void Tell(raft::NodeId peer, std::string_view user);

  peers::PeerCalls& peers_;
  const runtime::Runtime& runtime_;
  mutable Mutex mu_;
  std::map<std::string, Entry, std::less<>> users_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::request
