// Stops all servers of an import's source from taking writes (docs/decisions/086).
//
// CLIENT PAUSE affects one server, so the fence finds every server that takes writes or could be promoted:
// the members of Kiwi, the nodes of a Redis Cluster, and replicas. The fence has two stages.
//
// - Hold: the servers that take writes get a pause of a few seconds, which a thread renews. The fence
//   never lifts this pause, but lets it expire. So an error, a signal and kill -9 have the same effect, and
//   a longer pause that somebody else has set stays in force.
// - Commit: all servers get a pause of 24 hours, and the Sentinels wait as long before a failover.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "ctl/import/report.h"
#include "ctl/import/source.h"
#include "ctl/member.h"

namespace kiwi::ctl {

// The Sentinels that watch the source. KIWI_IMPORT_SENTINEL_AUTH holds their password, and they use TLS if
// the source does. Until Find has found some, the other methods do nothing. Not thread-safe.
class Sentinels {
 public:
  explicit Sentinels(ImportReport* report) : report_(report) {}

  // Listens on `master` until `count` Sentinels have announced themselves, which each does every two
  // seconds unless the master is paused. Fails unless all of them can be reached.
  Status Find(const SourceAddress& master, size_t count);
  // Fails if a Sentinel names another master than the process `run_id`, is replacing it, or would do so
  // during a pause.
  Status Check(const std::string& run_id);
  // Adds 24 hours to down-after-milliseconds, or subtracts them. Idempotent, and a later run can undo it
  // without a record of the old value.
  Status DelayFailover(bool delay);

 private:
  struct Sentinel {
    Member member;
    std::string master_name;
  };
  // `master` is the Sentinel's reply to SENTINEL MASTER.
  using Visitor =
      std::function<Status(const Sentinel&, client::Client*, const client::Value& master)>;

  void NoteHello(const std::string& hello);
  Status Visit(const Sentinel& sentinel, const Visitor& visit) const;
  // Skips Sentinels that have stopped since Find, unless all have. Tries all, and returns the first error.
  Status VisitAll(const Visitor& visit);

  ImportReport* const report_;
  client::ConnectOptions connect_;
  std::map<std::string, Sentinel> sentinels_;  // By id.
};

// Duration of the pause that Hold renews.
inline constexpr int64_t kHoldMs = 4000;

// Not thread-safe. Runs a thread for each server, so that a slow server delays no other renewal.
class SourceFence {
 public:
  struct Options {
    bool is_kiwi = false;
    // Includes replicas and Sentinels. A comparison needs only the servers that take writes now.
    bool whole = false;
    bool whole_cluster = false;               // Includes all nodes of CLUSTER NODES.
    const std::atomic<bool>* stop = nullptr;  // If given and set, Hold's pause is not renewed.
  };
  // A server's state at the last renewal.
  struct ServerState {
    Address address;
    Status status = {};  // kConfig: the server has restarted, and so has forgotten its pause.
    std::vector<std::string> clients = {};  // The addresses of applications that are connected.
    uint64_t changes = 0;  // Made since Commit, by a server whose stream the import does not read.
  };

  SourceFence(const Options& options, ImportReport* report);
  ~SourceFence();

  // Finds the servers, beginning with those that the import reads, and proves that each can be paused, without
  // stopping any write. Call it again before Hold, because servers may have come, gone or restarted.
  Status Survey(std::deque<SourceServer>& sources);
  // Finds the Sentinels, and proves that they can be fenced. Takes up to a few seconds.
  Status SurveySentinels();
  // Starts the short pause, and keeps renewing it.
  Status Hold();
  // Renews the pause now, and extends it to new servers. Returns the first error, after trying all.
  Status Renew();
  // Fails unless the pause is in force everywhere, and no failover has begun since Survey.
  Status Check();
  // Starts the long pause. After an error, call Lift.
  Status Commit();
  // Lets the pause of Hold expire.
  void Release();
  // Undoes Commit, also that of an earlier run. Returns the first error, after trying all.
  Status Lift();

  std::vector<ServerState> States() const;
  size_t size() const { return guards_.size(); }

 private:
  class Guard;

  // Adds a guard unless the server has one. Returns the server's run_id.
  Result<std::string> AddGuard(const SourceAddress& address, bool streamed);
  Result<std::vector<Member>> Neighbours(Guard* guard);
  Status AddNeighbours(Guard* guard);

  const Options options_;
  ImportReport* const report_;
  std::atomic<int64_t> pause_ms_{0};
  std::vector<std::unique_ptr<Guard>> guards_;  // The first one guards the import's first source.
  std::map<std::string, std::string> run_ids_;  // Guarded members, by MemberKey.
  Sentinels sentinels_;
};

}  // namespace kiwi::ctl
