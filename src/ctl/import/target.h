// The cluster that receives an import: the checks beforehand, the loading of keys, and the cleanup.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "ctl/import/import.h"
#include "ctl/import/key_state.h"
#include "ctl/import/library_copier.h"
#include "ctl/import/pipeline.h"
#include "ctl/import/replayer.h"
#include "ctl/import/report.h"
#include "ctl/member.h"
#include "keyspace/rdb/format/file_reader.h"

namespace kiwi::ctl {

// Returns the name of an entry for messages.
std::string EntryName(const rdb::FileEntry& entry);

// Restores keys in Kiwi. Not thread-safe.
//
// Unless told to replace keys, it skips two kinds: keys that exist in Kiwi, because Kiwi's value
// may be newer, and keys that an earlier import has copied, because a client may have deleted them
// since. A skipped key counts as imported if Kiwi's copy equals the source's, and is reported
// otherwise.
class KeyLoader {
 public:
  struct Options {
    bool replace_keys = false;
    // Set if commands will be replayed after the keys; see held_expiry.h.
    bool hold_expiry = false;
  };
  struct Counts {
    std::map<uint64_t, uint64_t> keys;  // Imported keys by database.
    uint64_t expired = 0;
    uint64_t conflicts = 0;  // Keys that differ in Kiwi, and were not overwritten.

    uint64_t AllKeys() const;
  };

  KeyLoader(ShardedPipeline* pipeline, ImportJournal* journal, ImportReport* report, Clock* clock)
      : pipeline_(pipeline), journal_(journal), report_(report), clock_(clock) {}

  // Sets the options for entries that are added from now on.
  void Configure(const Options& options) { options_ = options; }
  Status Add(rdb::FileEntry entry);
  // Waits until all entries are stored or reported.
  Status Flush();
  // Handles Kiwi's reply to a RESTORE from this loader (a request with is_key set).
  Status OnAnswer(const Pipeline::Request& request, const std::string& error);

  const Counts& counts() const { return counts_; }

 private:
  // Keys of one database that were in Kiwi before this import, and await comparison.
  struct Existing {
    std::vector<std::string> keys;
    std::vector<KeyState> wanted;
  };

  Status Restore(rdb::FileEntry entry);
  Status HoldEqual(uint64_t db, const Existing& existing);
  void NoteExisting(uint64_t db, std::string key, KeyState wanted);
  Status CompareExisting();

  ShardedPipeline* const pipeline_;
  ImportJournal* const journal_;
  ImportReport* const report_;
  Clock* const clock_;
  Options options_;
  Counts counts_;
  std::map<uint64_t, Existing> existing_;
  size_t existing_bytes_ = 0;
};

// The requirements that a source places on the target cluster, as far as they are known in advance.
struct ImportNeeds {
  std::string source;  // The source's name in the state files, without a password.
  // True for a server, and false for a file. Unlike a server address, the same path may refer to
  // different data in each import.
  bool is_server = false;
  std::set<uint64_t> databases;
  uint64_t keys = 0;
  uint64_t memory_bytes = 0;
  bool replays = false;  // Commands will be replayed after the keys are loaded.
};

// The cluster that receives an import. Call Connect, Check and Begin in this order, then add data,
// and finally call End. Not thread-safe.
class ImportTarget {
 public:
  // The import ends early once *stop is set.
  ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop, ImportReport* report,
               Clock* clock);

  // Connects to the cluster, locks out other imports (LockCluster), and reads INFO. If the cluster
  // requires a password and none was given, tries `source_password`, because an earlier import may
  // have copied the source's password to the cluster.
  Status Connect(const std::string& source_password);
  // Returns true if the target cluster or one of its shards has this ClusterFingerprint.
  bool HasFingerprint(const std::string& text) const { return shard_fingerprints_.contains(text); }
  // Returns true if any leader in the target cluster has this master_replid.
  bool LeaderHasStream(const std::string& id) const;
  // Returns true if any follower in the target cluster has this master_replid; each node has its
  // own. Skips followers that do not answer. Returns kMismatch if a different server answers at a
  // follower's address. Call this after Connect.
  Result<bool> FollowerHasStream(const std::string& id) const;
  // Fails if a migration to this cluster has already finished, because clients may have written to
  // it since. The exception is an import with --only-this-node that adds another source. `names`
  // are the known names of the source. Call this after Connect.
  Status CheckNotMigrated(const std::set<std::string>& names) const;
  // Makes CheckNotMigrated fail in later imports on this machine.
  void RecordMigration(const std::set<std::string>& names);
  // Deletes the journal unless a later import needs it, and releases the lock. Call this last, and
  // only after a success.
  void Finish();
  // Checks that the cluster can take the data, without modifying it. May prompt for confirmation on
  // the terminal.
  Status Check(const ImportNeeds& needs);
  // Starts the import, and runs FLUSHALL if --flush was given. May prompt for confirmation again if
  // keys or libraries were added to the cluster since Check.
  Status Begin();
  // Adds a key or a function library. A library is attributed to the server of the newest replayer,
  // and is sent to Kiwi by the next LibraryCopier::Copy.
  Status Add(rdb::FileEntry entry);
  Status Add(Command command);
  // Waits until the cluster has answered everything.
  Status Flush();
  // Releases held expiry times, and reports possible evictions. Call this after errors, too.
  Status End();
  // Restores the real expiry times that an earlier import has left held (held_expiry.h).
  Status ReleaseTimes();
  // Prints the totals on standard output.
  void Summarize() const;

  // Sets a callback that runs about once a second while the import is sending to, or waiting
  // for, the target cluster. The callback must not send commands to that cluster.
  void SetKeepAlive(std::function<void()> keep_alive) { keep_alive_ = std::move(keep_alive); }
  // Returns true if the cluster holds no keys besides those of this import.
  bool starts_empty() const;
  // Returns true if ACL users and function libraries may be copied again, even if an earlier import
  // has already copied them. Call this after Begin.
  bool starts_afresh() const;
  bool begun() const { return begun_; }
  const std::string& cluster_id() const { return cluster_id_; }
  uint64_t conflicts() const { return loader_.counts().conflicts; }
  ShardedPipeline& pipeline() { return pipeline_; }
  ImportJournal& journal() { return journal_; }
  LibraryCopier& libraries() { return libraries_; }
  Replayer& replayer() { return replayers_.front(); }
  // Returns a replayer for one more stream of commands.
  Replayer* AddReplayer();

 private:
  // Returns how many commands all replayers have sent.
  uint64_t commands() const;
  Status OnAnswer(const Pipeline::Request& request, const std::string& error);
  void OnSecond();
  Status CheckStop() const;
  // Fails unless the operator confirms that --flush or --replace may destroy existing keys and
  // libraries.
  Status ConfirmLoss();
  StateFile MigratedSources() const { return {"cutover-" + cluster_id_, report_}; }
  // Returns true if Kiwi requires a password, none was given, and `password` is accepted.
  bool NeedsPassword(const std::string& password) const;
  Status NoteMembers(Queryable* shard);
  // Returns the replies of all shards to INFO.
  Result<std::vector<std::string>> ReadInfos();

  const ImportOptions& options_;
  const std::atomic<bool>* const stop_;
  ImportReport* const report_;
  Clock* const clock_;
  const int64_t begin_ns_;
  // Declared before the members below, so that the lock is still held during their last writes.
  storage::Descriptor lock_;
  ImportJournal journal_;
  ShardedPipeline pipeline_;
  KeyLoader loader_;
  LibraryCopier libraries_;
  std::deque<Replayer> replayers_;
  std::function<void()> keep_alive_;
  std::vector<std::string> infos_;  // Each leader's INFO before the import.
  std::string cluster_id_;
  std::set<std::string> shard_fingerprints_;
  std::vector<Member> followers_;
  ImportNeeds needs_;
  uint64_t confirmed_keys_ = 0;  // The number of keys whose loss the operator has accepted.
  bool begun_ = false;
  bool copying_ = false;  // Enables the progress lines.
  uint64_t bytes_ = 0;
  int64_t shown_ns_ = 0;
};

}  // namespace kiwi::ctl
