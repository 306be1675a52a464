// Stops all servers of an import's source from taking writes (docs/decisions/086).
//
// CLIENT PAUSE may affect only one server, so the fence covers every server that takes writes or
// could be promoted. It finds the members of Kiwi and the nodes of a Redis Cluster itself, and gets
// the replicas from the ReplicaTracker. The fence has two stages.
//
// - Hold pauses the servers that take writes for a few seconds, and a thread keeps renewing that
//   pause. The fence never lifts this pause, but lets it expire. An error, a signal and kill -9
//   therefore have the same effect, and a longer pause set by somebody else stays in force.
// - Commit tells the Sentinels to wait 24 hours before a failover, and then pauses all servers for
//   24 hours.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "ctl/import/report.h"
#include "ctl/import/source.h"
#include "ctl/member.h"

namespace kiwi::ctl {

// The Sentinels that watch the source. Until Find has found some, the other methods do nothing. Not
// thread-safe.
class Sentinels {
 public:
  Sentinels(const client::ConnectOptions& source_login, ImportReport* report)
      : connect_(SentinelLogin(source_login)), report_(report) {}

  // Discovers Sentinels from their hello messages on `master`, until `count` are known. Each
  // Sentinel publishes one every two seconds, unless the master is paused. Fails if a discovered
  // Sentinel is unreachable.
  Status Find(const SourceAddress& master, size_t count);
  // Fails if a Sentinel reports a master whose run id is not `run_id`, has started a failover, or
  // would start one during a pause. Warns about replicas whose run id is not in `fenced`. If
  // `delayed` is true, also fails if a reachable Sentinel lacks the 24-hour delay that
  // DelayFailover adds.
  Status Check(const std::string& run_id, const std::set<std::string>& fenced, bool delayed);
  // Adds 24 hours to each Sentinel's down-after-milliseconds if `delay` is true, and otherwise
  // removes that addition. This is idempotent, and a later run can undo it without knowing the old
  // value. Before it removes the delay, it waits until the Sentinel sees a healthy master, and
  // returns kUnavailable if that takes more than 15 seconds.
  Status DelayFailover(bool delay);

 private:
  // One Sentinel process and one name under which it watches the master. A process may have several
  // entries.
  struct Sentinel {
    Member member;
    std::string master_name;
  };
  // `master` is the Sentinel's reply to SENTINEL MASTER.
  using Visitor =
      std::function<Status(const Sentinel&, client::Client*, const client::Value& master)>;

  // Adds a Sentinel that monitors the master as `master_name`. Ignores duplicates.
  void Add(const Member& member, const std::string& master_name);
  size_t CountProcesses() const;
  void NoteHello(const std::string& hello);
  // Adds the other Sentinels that `sentinel` knows, and any other names under which it monitors the
  // same master.
  Status AddPeers(const Sentinel& sentinel, client::Client* client, const client::Value& master);
  Status Visit(const Sentinel& sentinel, const Visitor& visit) const;
  // Calls `visit` for each known Sentinel, and for the peers discovered on the way. Unreachable
  // Sentinels cause a warning, or an error if there are enough of them to form a quorum, because
  // they could start a failover when they come back. Continues after an error, and returns the
  // first one.
  Status VisitAll(const Visitor& visit);

  const client::ConnectOptions connect_;
  ImportReport* const report_;
  std::deque<Sentinel> sentinels_;
};

// Duration of the short CLIENT PAUSE that SourceFence::Hold keeps renewing.
inline constexpr int64_t kHoldMs = 4000;

// Pauses writes on all servers of the source. Runs a thread for each server, so that a slow server
// does not delay the renewal of the other pauses. Not thread-safe.
class SourceFence {
 public:
  struct Options {
    bool is_kiwi = false;
    bool whole_cluster = false;               // Also fence every node that CLUSTER NODES lists.
    const std::atomic<bool>* stop = nullptr;  // Once set, Hold's pause is not renewed.
  };
  // A server's state as of the last renewal of its pause.
  struct ServerState {
    Address address;
    // kMismatch means that a different process, which is not paused, now answers at the address.
    Status status = {};
    std::vector<std::string> clients = {};  // The addresses of applications that are connected.
    bool has_other_import = false;
    // The number of writes that the server has taken since Commit. Counted only for servers that
    // the import does not read from.
    uint64_t changes = 0;
  };

  SourceFence(const client::ConnectOptions& login, const Options& options, ImportReport* report);
  ~SourceFence();

  // Discovers all servers to be fenced, starting from `sources`, and checks that each can be
  // paused, without blocking any write. Call it again just before Hold, because servers may have
  // joined, left or restarted.
  Status Survey(std::deque<SourceServer>& sources);
  // Adds `replicas` to the fence, even if their master no longer lists them, and calls Renew. The
  // next Survey discards these additions.
  Status Include(const std::vector<SourceAddress>& replicas);
  // Discovers the Sentinels, and checks that their failover can be delayed. Discovering new
  // Sentinels takes a few seconds.
  Status SurveySentinels();
  // Pauses writes for kHoldMs, and keeps renewing that pause in the background.
  Status Hold();
  // Renews the pause now, and extends it to newly discovered servers. Continues after an error, and
  // returns the first one.
  Status Renew();
  // Fails unless the pause is in force everywhere, and no failover has begun since Survey.
  Status Check();
  // Delays the Sentinels' failover by 24 hours, and pauses writes for the same time. After an
  // error, call Undo.
  Status Commit();
  // Reverts Commit on all known servers and Sentinels, even if an earlier run made that Commit.
  // Continues after an error, and returns the first one. Requires that States() is not empty.
  Status Undo();

  std::vector<ServerState> States() const;

 private:
  class Guard;

  // Creates a Guard, which keeps the server paused, unless the server already has one. Returns the
  // server's process id (ProcessIdIn).
  Result<std::string> AddGuard(const SourceAddress& address, bool streamed);
  Status AddNeighbours(Guard* guard);
  Status CheckSentinels();

  const Options options_;
  ImportReport* const report_;
  std::atomic<int64_t> pause_ms_{0};
  std::vector<std::unique_ptr<Guard>> guards_;  // The first one guards the import's first source.
  // The process id of each guarded member, by its node id.
  std::map<std::string, std::string> process_ids_;
  // The process id of each server that was ever guarded as a replica.
  std::set<std::string> replica_ids_;
  Sentinels sentinels_;
};

}  // namespace kiwi::ctl
