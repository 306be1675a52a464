// The cluster as the target of an import: the checks before, the copying, and what follows it.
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

#include "ctl/import/dispatcher.h"
#include "ctl/import/import.h"
#include "ctl/import/import_journal.h"
#include "ctl/import/import_report.h"
#include "ctl/import/key_loader.h"
#include "ctl/import/replayer.h"
#include "ctl/member.h"

namespace kiwi::ctl {

// ImportNeeds says what a source demands of the cluster, as far as that is known beforehand.
struct ImportNeeds {
  std::set<uint64_t> databases;
  uint64_t keys = 0;
  uint64_t memory_bytes = 0;
  bool replays = false;  // Commands follow the keys.
};

// One thread.
class ImportTarget {
 public:
  // The import ends early once *stop is set.
  ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop, ImportReport* report,
               Clock* clock);

  // Connects and reads INFO. If the cluster demands a password and none was given, an earlier import
  // may have copied it, so `source_password` is tried.
  Status Connect(const std::string& source_password);
  // Returns true if a shard, or the cluster, has this ClusterFingerprint.
  bool HasFingerprint(const std::string& text) const { return shard_fingerprints_.contains(text); }
  // Returns true if the leader of a shard, or of the cluster, has this master_replid.
  bool LeaderHasStream(const std::string& id) const;
  // Returns true if a follower has this master_replid, which differs between the nodes. A follower that does not
  // answer is passed over; kConfig means that another server answers in its place. Call this after Connect.
  Result<bool> FollowerHasStream(const std::string& id) const;
  // Checks that the cluster can take the data, and changes nothing. It may ask on the terminal.
  Status Check(const ImportNeeds& needs);
  // Flushes the cluster if that was asked for. Call this after Check.
  Status Begin();
  Status Add(rdb::FileEntry entry);
  Status Add(Command command);
  // Waits until the cluster has answered everything.
  Status Flush();
  // Releases held expiry times, and reports evictions. Call this after errors, too.
  Status End();
  // Releases the held times that an earlier import has left.
  Status ReleaseTimes();
  // Deletes the journal of an import that has reached its end, unless the next one still needs it.
  void CloseJournal();
  // Makes later imports from this machine refuse to flush or replace the keys of the cluster.
  void RecordCutover() { journal_.RecordCutover(cluster_id_); }
  // Prints what has arrived on standard output.
  void Summarize() const;

  // Sets a function that runs about once a second while the cluster is busy. It must not use the cluster.
  void SetKeepAlive(std::function<void()> keep_alive) { keep_alive_ = std::move(keep_alive); }
  // Returns true if the cluster holds no keys besides those of this import.
  bool starts_empty() const;
  bool begun() const { return begun_; }
  uint64_t conflicts() const { return loader_.counts().conflicts; }
  Dispatcher& pipeline() { return pipeline_; }
  ImportJournal& journal() { return journal_; }
  Replayer& replayer() { return replayers_.front(); }
  // Returns a replayer for one more stream of commands.
  Replayer* AddReplayer() { return &replayers_.emplace_back(&pipeline_, report_, clock_); }
  // Returns how many commands all replayers have sent.
  uint64_t commands() const;

 private:
  Status OnAnswer(const Pipeline::Request& request, const std::string& error);
  void OnSecond();
  Status CheckStop() const;
  // Fails unless the operator agrees to what --flush or --replace would destroy.
  Status ConfirmLoss() const;
  Status NoteMembers(Queryable* shard);
  // Returns the replies of all shards to INFO.
  Result<std::vector<std::string>> ReadInfos();

  const ImportOptions& options_;
  const std::atomic<bool>* const stop_;
  ImportReport* const report_;
  Clock* const clock_;
  const int64_t begin_ns_;
  ImportJournal journal_;
  Dispatcher pipeline_;
  KeyLoader loader_;
  std::deque<Replayer> replayers_;
  std::function<void()> keep_alive_;
  std::vector<std::string> infos_;  // The leaders gave these replies to INFO before the import.
  std::string fingerprint_;         // This is the first shard's, and names the journal.
  std::string cluster_id_;
  std::set<std::string> shard_fingerprints_;
  std::vector<Member> followers_;
  ImportNeeds needs_;
  bool begun_ = false;
  bool copying_ = false;  // Progress is shown meanwhile.
  uint64_t bytes_ = 0;
  int64_t shown_ns_ = 0;
};

}  // namespace kiwi::ctl
