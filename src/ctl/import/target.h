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

// Restores keys in Kiwi.
//
// Unless told to replace, it never overwrites a key, because Kiwi's value may be newer. Nor does it
// restore a key that an earlier import has copied, because a client may have deleted it since. Both
// kinds count as imported if they equal the entry, and are reported otherwise. Not thread-safe.
class KeyLoader {
 public:
  struct Options {
    bool replace_keys = false;
    bool hold_expiry = false;  // Commands will follow; see held_expiry.h.
  };
  struct Counts {
    std::map<uint64_t, uint64_t> keys;  // Imported keys by database.
    uint64_t expired = 0;
    uint64_t conflicts = 0;  // Keys that differ in Kiwi, and were not overwritten.

    uint64_t AllKeys() const;
  };

  KeyLoader(ShardedPipeline* pipeline, ImportJournal* journal, ImportReport* report, Clock* clock)
      : pipeline_(pipeline), journal_(journal), report_(report), clock_(clock) {}

  // Applies to later entries.
  void Configure(const Options& options) { options_ = options; }
  Status Add(rdb::FileEntry entry);
  // Waits until all entries are stored or reported.
  Status Flush();
  // Handles the pipeline's answer to a request with is_key.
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

// A source's requirements of the cluster, as far as they are known in advance.
struct ImportNeeds {
  std::string source;      // The source's name in the state files, without a password.
  bool is_server = false;  // Unlike an address, a path may stand for other data each time.
  std::set<uint64_t> databases;
  uint64_t keys = 0;
  uint64_t memory_bytes = 0;
  bool replays = false;  // Commands follow the keys.
};

// The cluster that receives an import. Call Connect, Check and Begin in this order, then add data,
// and finally call End. Not thread-safe.
class ImportTarget {
 public:
  // The import ends early once *stop is set.
  ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop, ImportReport* report,
               Clock* clock);

  // Connects, takes the lock of LockCluster, and reads INFO. If the cluster demands a password and
  // none was given, an earlier import may have copied it, so `source_password` is tried.
  Status Connect(const std::string& source_password);
  // Returns true if a shard, or the cluster, has this ClusterFingerprint.
  bool HasFingerprint(const std::string& text) const { return shard_fingerprints_.contains(text); }
  // Returns true if the leader of a shard, or of the cluster, has this master_replid.
  bool LeaderHasStream(const std::string& id) const;
  // Returns true if a follower has this master_replid, which differs between the nodes. A follower
  // that does not answer is skipped; kMismatch means that another server answers in its place. Call
  // this after Connect.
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
  // Checks that the cluster can take the data, and changes nothing. It may ask on the terminal.
  Status Check(const ImportNeeds& needs);
  // Flushes the cluster if that was asked for, and may ask again if keys or libraries have come
  // since Check.
  Status Begin();
  // Adds a key or a function library. A library is attributed to the server of the newest replayer,
  // and is sent to Kiwi by the next LibraryCopier::Copy.
  Status Add(rdb::FileEntry entry);
  Status Add(Command command);
  // Waits until the cluster has answered everything.
  Status Flush();
  // Releases held expiry times, and reports possible evictions. Call this after errors, too.
  Status End();
  // Releases the held times that an earlier import has left.
  Status ReleaseTimes();
  // Prints the totals on standard output.
  void Summarize() const;

  // Sets a function that runs about once a second while the cluster is busy. It must not use the
  // cluster.
  void SetKeepAlive(std::function<void()> keep_alive) { keep_alive_ = std::move(keep_alive); }
  // Returns true if the cluster holds no keys besides those of this import.
  bool starts_empty() const;
  // Returns true if users and libraries may be copied again although an earlier import has copied
  // them. Call this after Begin.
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
  // Fails unless the operator accepts the loss of keys and libraries by --flush or --replace.
  Status ConfirmLoss();
  StateFile MigratedSources() const { return {"cutover-" + cluster_id_, report_}; }
  // Returns true if Kiwi demands a password that was not given, and accepts this one.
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
