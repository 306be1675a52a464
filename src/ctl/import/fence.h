// Stops all servers of an import's source from taking writes (docs/decisions/086).
//
// CLIENT PAUSE affects one server, so the fence finds every server that takes writes or could be promoted:
// the members of Kiwi, the nodes of a Redis Cluster, and replicas. The fence has two stages.
//
// - Hold: the servers that take writes get a pause of a few seconds, which a thread renews. The fence
//   never lifts this pause, but lets it expire. So an error, a signal and kill -9 have the same effect, and
//   a longer pause that somebody else has set stays in force.
// - Commit: all servers get a pause of 24 hours, and the Sentinels wait as long before a failover.
//
// Commit records each server and Sentinel in a local file before it changes them, and Undo erases the line
// afterwards. So Undo also finds those that the master no longer lists, and knows which ones it has missed.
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

// The Sentinels that watch the source. KIWI_IMPORT_SENTINEL_AUTH holds their password, and they use TLS if
// the source does. Until Find has found some, the other methods do nothing. Not thread-safe.
class Sentinels {
 public:
  // `record` lists the Sentinels whose failover is delayed.
  Sentinels(client::ConnectOptions source_login, StateFile* record, ImportReport* report);

  // Listens on `master` until `count` Sentinels are known. Each announces itself every two seconds unless the
  // master is paused. Fails unless all that have announced themselves can be reached.
  Status Find(const SourceAddress& master, size_t count);
  // Adds a Sentinel that watches the master under this name, unless it is known.
  void Add(const Member& member, const std::string& master_name);
  // Fails if a Sentinel names another master than the process `run_id`, is replacing it, or would do so
  // during a pause. Warns of replicas whose run_id is not among `fenced`.
  Status Check(const std::string& run_id, const std::set<std::string>& fenced);
  // Adds 24 hours to down-after-milliseconds, or subtracts them. Idempotent, and a later run can undo it
  // without a record of the old value.
  Status DelayFailover(bool delay);

 private:
  // A Sentinel that watches the master under two names has two of these.
  struct Sentinel {
    Member member;
    std::string master_name;
  };
  // `master` is the Sentinel's reply to SENTINEL MASTER.
  using Visitor =
      std::function<Status(const Sentinel&, client::Client*, const client::Value& master)>;

  size_t CountProcesses() const;
  void NoteHello(const std::string& hello);
  // Adds the other Sentinels that this one knows, and its other names for the master.
  Status AddPeers(const Sentinel& sentinel, client::Client* client, const client::Value& master);
  Status Visit(const Sentinel& sentinel, const Visitor& visit) const;
  // Visits the known Sentinels and their peers. Warns of those that are away, and fails if they reach the
  // quorum, because they could start a failover when they return. Tries all, and returns the first error.
  Status VisitAll(const Visitor& visit);

  client::ConnectOptions connect_;
  StateFile* const record_;
  ImportReport* const report_;
  std::deque<Sentinel> sentinels_;
};

// Duration of the pause that Hold renews.
inline constexpr int64_t kHoldMs = 4000;

// Not thread-safe. Runs a thread for each server, so that a slow server delays no other renewal.
class SourceFence {
 public:
  struct Options {
    bool is_kiwi = false;
    bool whole_cluster = false;               // Includes all nodes of CLUSTER NODES.
    const std::atomic<bool>* stop = nullptr;  // Once set, Hold's pause is not renewed.
  };
  // A server's state at the last renewal.
  struct ServerState {
    Address address;
    Status status = {};  // kConfig: the server has restarted, and so has forgotten its pause.
    std::vector<std::string> clients = {};  // The addresses of applications that are connected.
    uint64_t changes = 0;  // Made since Commit, by a server whose stream the import does not read.
  };

  // `named` is the server that the operator has named. Its address names the record.
  SourceFence(const SourceAddress& named, const Options& options, ImportReport* report);
  ~SourceFence();

  // Finds the servers, beginning with those that the import reads, and proves that each can be paused, without
  // stopping any write. Call it again before Hold, because servers may have come, gone or restarted.
  Status Survey(std::deque<SourceServer>& sources);
  // Finds the Sentinels, and proves that they can be fenced. Takes a few seconds if some are new.
  Status SurveySentinels();
  // Starts the short pause, and keeps renewing it.
  Status Hold();
  // Renews the pause now, and extends it to new servers. Returns the first error, after trying all.
  Status Renew();
  // Fails unless the pause is in force everywhere, and no failover has begun since Survey.
  Status Check();
  // Starts the long pause. After an error, call Undo.
  Status Commit();
  // Lets the pause of Hold expire.
  void Release();
  // Undoes Commit, also that of an earlier run, for all that Survey has found or the record lists. Returns the
  // first error, after trying all.
  Status Undo();

  // Returns true if a Commit on this machine has not been undone.
  bool recorded() const { return !record_.lines().empty(); }
  std::vector<ServerState> States() const;

 private:
  class Guard;

  // Adds a guard unless the server has one. Returns the server's run_id.
  Result<std::string> AddGuard(const SourceAddress& address, bool streamed);
  Result<std::vector<Member>> Neighbours(Guard* guard);
  Status AddNeighbours(Guard* guard);
  Status CheckSentinels();
  // Adds the guard or the Sentinel that a line of the record names.
  Status Recall(const std::string& line);

  const client::ConnectOptions connect_;
  const Options options_;
  ImportReport* const report_;
  StateFile record_;
  std::atomic<int64_t> pause_ms_{0};
  std::vector<std::unique_ptr<Guard>> guards_;  // The first one guards the import's first source.
  std::map<std::string, std::string> run_ids_;  // Guarded members, by MemberKey.
  Sentinels sentinels_;
};

}  // namespace kiwi::ctl
