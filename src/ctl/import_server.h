// Imports a running server, or all masters of a cluster: its users and data, then its changes, and at last compares both sides.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>

#include "ctl/follow.h"
#include "ctl/import_target.h"
#include "ctl/redis_source.h"
#include "ctl/source_cluster.h"
#include "ctl/source_pause.h"
#include "ctl/user_copier.h"

namespace kiwi::ctl {

// One thread.
class ServerImport {
 public:
  // Once *stop is set, the import stops following and compares.
  ServerImport(const ImportOptions& options, const SourceAddress& address,
               const std::atomic<bool>* stop, ImportTarget* target, ImportReport* report,
               Clock* clock);

  // Also ends the target, whatever happens.
  Status Run();

 private:
  // The import has a link to each server of the source.
  struct Link {
    RedisSource* source;
    Replayer* replayer;
    SourcePause pause;
    Follower follower;
  };

  Status Check();
  // Finds the servers of the source, and links them.
  Status LinkSources();
  // Refuses a source that cannot be imported in the way that was asked for.
  Status CheckSource(RedisSource* source, const std::string& info);
  // Refuses a cutover from a server whose reply to INFO shows a replica.
  Status CheckIsMaster(const std::string& info) const;
  // Lists the users that only other masters than the first one have.
  Status CheckOtherUsers();
  Status CopyData(RedisSource* source);
  Status Follow();
  Status CatchUp();
  Status BeginPause(int64_t ms);
  // Returns true if the whole source takes writes again.
  bool EndPause();
  Status PauseAndCompare();
  // Returns an error only if a cutover must fail for this reason.
  Status TolerateNoPause(const Status& why);
  Status CatchUpUnderPause();
  // Fails if the source has sent a write since the comparison began.
  Status CheckPauseHeld();
  // Begins the long pause of a cutover, and proves that the short ones had no gap.
  Status ProlongPause();
  Status Compare();
  // Runs about once a second while the follower does.
  Status UpdateUsers();
  // Keeps the replication link and the pause alive while the cluster is busy.
  void KeepAlive();
  // Lets the source resume after a cutover that has failed, and tells the operator its state.
  void SettlePause(bool arrived);
  bool Arrived() const { return report_->missing() == 0 || options_.keep_going; }
  bool follows() const { return options_.follow || options_.cutover; }
  int64_t pause_ms() const;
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
  const std::atomic<bool>* const stop_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  SourceCluster source_;
  std::deque<Link> links_;
  std::optional<UserCopier> users_;
  std::string info_;  // The source gave this reply to INFO before the import.
  bool in_cluster_ = false;
  bool paused_ = false;
  uint64_t commands_at_pause_ = 0;  // Kiwi had executed this many when the source fell silent.
};

}  // namespace kiwi::ctl
