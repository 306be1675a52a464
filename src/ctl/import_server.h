// Imports a running server: its users and data, then its changes, and at last compares both sides.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>

#include "ctl/follow.h"
#include "ctl/import_target.h"
#include "ctl/redis_source.h"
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
  Status Check();
  // Refuses a source that cannot be imported in the way that was asked for.
  Status CheckSource();
  // Refuses a cutover from a server whose reply to INFO shows a replica.
  Status CheckIsMaster(const std::string& info) const;
  Status CopyData();
  Status Follow();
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
  // Returns true if the source has only a part of the keys of a Redis Cluster.
  bool SourceIsShard() const;
  // Returns true if all keys in Kiwi come from this import.
  bool OwnsAllKeys() const { return target_->starts_empty() && !SourceIsShard(); }

  const ImportOptions& options_;
  const SourceAddress address_;
  const std::atomic<bool>* const stop_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  RedisSource source_;
  SourcePause pause_;
  Follower follower_;
  std::optional<UserCopier> users_;
  std::string info_;  // The source gave this reply to INFO before the import.
  bool paused_ = false;
  uint64_t commands_at_pause_ = 0;  // Kiwi had executed this many when the source fell silent.
};

}  // namespace kiwi::ctl
