// The cluster that receives an import. It is in import mode from Begin to End.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "ctl/import/comparison.h"
#include "ctl/import/import.h"
#include "ctl/import/pipeline.h"
#include "ctl/import/replayer.h"
#include "ctl/import/report.h"
#include "ctl/member.h"
#include "keyspace/rdb/format/file_reader.h"

namespace kiwi::ctl {

// Returns the name of an entry for messages.
std::string EntryName(const rdb::FileEntry& entry);

// The requirements that a source places on the target cluster, as far as they are known in advance.
struct ImportNeeds {
  std::set<uint64_t> databases;
  uint64_t keys = 0;
  uint64_t memory_bytes = 0;
  bool replays = false;  // Commands will follow the keys, and may extend the lives of expired ones.
};

// Call Connect, Check and Begin in this order, then add data, and finally call End. Not
// thread-safe.
class ImportTarget {
 public:
  // The import ends early once *stop is set.
  ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop, ImportReport* report,
               Clock* clock);

  // Connects to the cluster, and reads INFO. If the cluster requires a password and none was given,
  // tries `source_password`, because an earlier import may have copied it to the cluster.
  Status Connect(const std::string& source_password);
  // Returns true if the target cluster or one of its shards has this ClusterFingerprint.
  bool HasFingerprint(const std::string& text) const { return shard_fingerprints_.contains(text); }
  // Returns true if a node of the cluster has this master_replid; each has its own. Skips followers
  // that do not answer. Returns kMismatch if a different server answers at a follower's address.
  Result<bool> HasStream(const std::string& id) const;
  // Adds the line about memory to the plan.
  void PlanMemory(const ImportNeeds& needs) const;
  // Checks that the cluster can take the data, without modifying it. May prompt for confirmation on
  // the terminal.
  Status Check(const ImportNeeds& needs);
  // Enters import mode, and deletes the cluster's data if --flush was given. May prompt for
  // confirmation again if data were added since Check.
  Status Begin();
  // Adds a key or a function library to the initial copy.
  Status Add(rdb::FileEntry entry);
  Status Add(Command command);
  // Overwrites a key, or deletes it if the entry has no value.
  Status Replace(rdb::FileEntry entry);
  // Runs a FUNCTION command of the source. Several masters may each send the same one.
  Status ChangeFunctions(Command command);
  // Waits until the cluster has answered everything.
  Status Flush();
  // Leaves import mode. If `migrated` is set, later imports refuse to flush the cluster's keys.
  Status End(bool migrated);
  // Leaves the import mode that another import has begun. Needs only Connect.
  Status EndAbandoned();
  // Prints the totals on standard output.
  void Summarize() const;

  // Sets a callback that runs about once a second while the import is sending to, or waiting
  // for, the target cluster. The callback must not send commands to that cluster.
  void SetKeepAlive(std::function<void()> keep_alive) { keep_alive_ = std::move(keep_alive); }
  bool begun() const { return begun_; }
  bool running() const { return begun_ && !ended_; }
  ShardedPipeline& pipeline() { return pipeline_; }
  ChangedKeys& changed() { return changed_; }
  Replayer& replayer() { return replayers_.front(); }
  // Returns a replayer for one more stream of commands.
  Replayer* AddReplayer();

 private:
  // Returns how many commands all replayers have sent.
  uint64_t commands() const;
  uint64_t keys() const;
  Status OnAnswer(const Pipeline::Request& request, const std::string& error);
  void OnSecond();
  Status CheckStop() const;
  // Returns the state of the latest import into one shard, and stores its id in *id. Fails if that
  // import is still running and connected.
  Result<std::string> ReadLatestImport(Queryable* shard, std::string* id) const;
  // Fails unless the cluster is empty, or the operator has agreed to lose its data.
  Status CheckMayOwn();
  Status Store(rdb::FileEntry entry, bool counts);
  // Sends a value that is too large for one argument.
  Status StoreInPieces(rdb::FileEntry entry, bool counts);
  Status SendPieces(const rdb::FileEntry& entry, const std::vector<std::string>& pieces);
  // Returns true if Kiwi requires a password, none was given, and `password` is accepted.
  bool NeedsPassword(const std::string& password) const;
  Status NoteShard(Queryable* shard);

  const ImportOptions& options_;
  const std::atomic<bool>* const stop_;
  ImportReport* const report_;
  Clock* const clock_;
  const int64_t begin_ns_;
  const std::string id_;  // Identifies this import to the cluster.
  ShardedPipeline pipeline_;
  ChangedKeys changed_;
  std::deque<Replayer> replayers_;
  std::function<void()> keep_alive_;
  std::vector<std::string> infos_;  // Each leader's INFO before the import.
  std::string cluster_id_;
  std::set<std::string> shard_fingerprints_;
  std::vector<Member> followers_;
  ImportNeeds needs_;
  uint64_t confirmed_items_ = 0;  // The number of keys and libraries that the operator gives up.
  bool begun_ = false;
  bool ended_ = false;
  // Set while the pieces of a key are in flight, and holds the first error that they have met.
  std::optional<std::string> piece_error_;

  // Progress and totals.
  bool copying_ = false;               // Enables the progress lines.
  std::map<uint64_t, uint64_t> keys_;  // By database.
  std::set<std::string> libraries_;
  uint64_t expired_ = 0;
  uint64_t bytes_ = 0;
  int64_t shown_ns_ = 0;
};

}  // namespace kiwi::ctl
