// Keeps all servers of an import's source from taking writes (docs/decisions/086).
//
// CLIENT PAUSE holds for one server, so the fence finds every server that takes writes or may come to:
// the members of Kiwi, the nodes of a Redis Cluster, and replicas. It has two stages.
//
// - Hold: the servers that take writes get a pause of a few seconds, which a thread renews. The fence
//   never ends this pause, it lets it expire. So an error, a signal and kill -9 have the same effect, and a
//   longer pause by somebody else stays.
// - Commit: all servers get a pause of 24 hours, and the Sentinels wait as long before a failover.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "ctl/import/import_report.h"
#include "ctl/import/redis_source.h"
#include "ctl/import/sentinels.h"
#include "ctl/member.h"

namespace kiwi::ctl {

// A pause of Hold ends at most this long after the fence has ceased to renew it.
inline constexpr int64_t kHoldMs = 4000;

// One thread calls the methods. Each server has a further thread, so that a slow one delays no other.
class SourceFence {
 public:
  struct Options {
    bool is_kiwi = false;
    // Includes replicas and Sentinels. A comparison needs only the servers that take writes now.
    bool whole = false;
    bool whole_cluster = false;               // Includes all nodes of CLUSTER NODES.
    const std::atomic<bool>* stop = nullptr;  // If given and set, Hold's pause is not renewed.
  };
  // The last that the fence has seen of a server.
  struct ServerState {
    Address address;
    Status status = {};  // kConfig: the server has restarted, and so has forgotten its pause.
    std::vector<std::string> clients = {};  // The addresses of applications that are connected.
    uint64_t changes = 0;  // Made since Commit, by a server whose stream the import does not read.
  };

  SourceFence(const Options& options, ImportReport* report);
  ~SourceFence();

  // Finds the servers, beginning with those that the import reads, and proves that each can be paused. It
  // stops no writes. Call it again before Hold, because servers may have come, gone or restarted.
  Status Survey(std::deque<RedisSource>& sources);
  // Finds the Sentinels, and proves that they can be fenced. Takes up to a few seconds.
  Status SurveySentinels();
  Status Hold();
  // Renews the pause now, and extends it to new servers. Returns the first error, after trying all.
  Status Renew();
  // Fails unless the pause is in force everywhere, and no failover has begun since Survey.
  Status Check();
  // After an error, call Lift.
  Status Commit();
  // Lets the pause of Hold expire.
  void Release();
  // Undoes Commit, also that of an earlier run. Returns the first error, after trying all.
  Status Lift();

  std::vector<ServerState> States() const;
  size_t size() const { return guards_.size(); }

 private:
  class Guard;

  // Returns the run_id of the server, which may have had a guard before.
  Result<std::string> AddGuard(const SourceAddress& address, bool streamed);
  Result<std::vector<Member>> Neighbours(Guard* guard);
  Status AddNeighbours(Guard* guard);

  const Options options_;
  ImportReport* const report_;
  std::atomic<int64_t> pause_ms_{0};
  std::vector<std::unique_ptr<Guard>> guards_;  // The first one guards the import's first source.
  std::map<std::string, std::string> run_ids_;  // Of the members that have a guard, by MemberKey.
  Sentinels sentinels_;
};

}  // namespace kiwi::ctl
