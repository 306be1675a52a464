// Imports a running server, or all masters of a cluster: its users and data, then its changes, and at last compares both sides.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>

#include "ctl/import/fence.h"
#include "ctl/import/follow.h"
#include "ctl/import/redis_source.h"
#include "ctl/import/source_cluster.h"
#include "ctl/import/target.h"
#include "ctl/import/user_copier.h"

namespace kiwi::ctl {

// One thread.
class ServerImport {
 public:
  // A request to stop ends the following. A cutover is then given up, and any other import compares.
  ServerImport(const ImportOptions& options, const SourceAddress& address,
               const ImportSignals* signals, ImportTarget* target, ImportReport* report,
               Clock* clock);

  // Also ends the target, whatever happens.
  Status Run();
  // Undoes the pause of an earlier cutover. It does not use the target.
  Status Unpause();

 private:
  // The import has a link to each server of the source.
  struct Link {
    RedisSource* source;
    Replayer* replayer;
    Follower follower;
  };

  // Sets info_, in_cluster_ and fence_.
  Status ReadSourceInfo();
  Status Check();
  // Finds the servers of the source, and links them.
  Status LinkSources();
  // Refuses a source that cannot be imported in the way that was asked for.
  Status CheckSource(RedisSource* source, const std::string& info);
  // Refuses to pause or unpause a server whose reply to INFO shows a replica.
  Status CheckIsMaster(const std::string& info) const;
  // Refuses a cutover unless the whole source can be fenced.
  Status CheckFence();
  // Lists the users that only other masters than the first one have.
  Status CheckOtherUsers();
  Status CopyData(RedisSource* source);
  Status Follow();
  Status CatchUp();
  // Fails if a signal has given up the cutover.
  Status CheckNotStopped() const;
  Status PauseAndCompare();
  Status CatchUpUnderPause();
  // Fails if the source has sent a write since the comparison began.
  Status CheckPauseHeld();
  // Makes the pause of a cutover last, once it is proven that it had no gap and that Kiwi has everything.
  Status Commit();
  Status Compare();
  // Runs about once a second while the follower does.
  Status UpdateUsers();
  // Keeps the replication links alive while the cluster is busy.
  void KeepAlive();
  bool Arrived() const { return report_->missing() == 0 || options_.keep_going; }
  bool follows() const { return options_.follow || options_.cutover; }
  bool SourceIsBefore(int major, int minor) const;
  bool SourceIsKiwi() const { return !InfoField(info_, "kiwi_version").empty(); }
  bool SourceIsInCluster() const { return in_cluster_; }
  // Returns true if the import leaves out other masters of the source.
  bool SourceIsShard() const { return SourceIsInCluster() && options_.only_this_node; }
  // The end of one of several masters is an error, so only a single source can have ended.
  bool SourceEnded() const { return links_.front().follower.source_ended(); }
  // Returns true if all keys in Kiwi come from this import.
  bool OwnsAllKeys() const { return target_->starts_empty() && !SourceIsShard(); }

  const ImportOptions& options_;
  const SourceAddress address_;
  const ImportSignals* const signals_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  SourceCluster source_;
  std::deque<Link> links_;
  std::optional<SourceFence> fence_;
  std::optional<UserCopier> users_;
  std::string info_;  // The source gave this reply to INFO before the import.
  bool in_cluster_ = false;
  bool paused_ = false;
  uint64_t commands_at_pause_ = 0;  // Kiwi had executed this many when the source fell silent.
};

}  // namespace kiwi::ctl
