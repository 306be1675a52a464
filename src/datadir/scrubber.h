// Checks a running node's files, and repairs damage while the data are still in memory. A
// background thread slowly reads the log, the checkpoint and the mirrored files in repeated passes.
// It also keeps the log summary up to date.
//
// A damaged checkpoint is replaced by a new one. A damaged log is rewritten after a new checkpoint.
// If that keeps failing, a follower restarts, and repairs itself from its leader (repair.h).
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "datadir/log_summary.h"
#include "datadir/options.h"
#include "datadir/snapshot_keeper.h"
#include "raft/log/durable_log.h"
#include "storage/crypt/keyring.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::datadir {

// Reads all blocks of a checkpoint, without decoding their contents. Returns kCorruption if the
// file is damaged or missing. `pace` works as in DurableLog::Verify.
Status VerifyCheckpoint(const storage::Files& files, raft::DurableLog::Pace pace);

// Rewrites the log entries that follow the last checkpoint (DurableLog::Renew). Log writes are
// blocked meanwhile.
Status RenewLog(raft::Node& node, raft::DurableLog& log, const SnapshotKeeper& snapshots,
                raft::LogIndex drop_max = raft::kNoLimit);

// Start and Stop must be called from the same thread.
class Scrubber {
 public:
  // The pointers must outlive the scrubber.
  struct Parts {
    std::string dir;
    raft::Node* node = nullptr;
    raft::DurableLog* log = nullptr;
    SnapshotKeeper* snapshots = nullptr;
    // Returns an error while a data folder is unmounted or replaced. Read errors then do not count
    // as damage.
    std::function<Status()> check_folders;
    // Returns the encoded ACL users for LogSummary::users, before encryption. May block.
    std::function<std::string()> encode_users;
    std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  };

  // `summary` is the log summary that is currently stored in parts.dir.
  Scrubber(const ScrubOptions& options, Parts parts, LogSummary summary);

  // Call after the node has started. `restart` asks the process to restart, and must not block.
  Status Start(std::function<void()> restart);
  // Stops the scrubber thread, which updates the log summary one last time.
  void Stop() { thread_.Stop(); }
  // Rewrites the log summary, encrypting its ACL users with the current key. Thread-safe.
  Status ResealSummary() KIWI_EXCLUDES(summary_mu_);

 private:
  // Pacing uses real time, because a test's clock may stand still.
  using Time = std::chrono::steady_clock;

  void Run();
  // Sleeps, and keeps the log summary up to date meanwhile. Returns false if the scrubber is
  // stopping.
  bool Sleep(Time::duration duration);
  void UpdateSummary(bool now) KIWI_EXCLUDES(summary_mu_);
  Result<std::string> SealUsers(const std::string& users) const KIWI_REQUIRES(summary_mu_);
  // Sleeps long enough after reading `bytes` to keep the scrubber within its configured rate.
  // Returns kAborted if the current pass must stop.
  Status Pace(uint64_t bytes);
  // Returns true if the node has found corruption while reading the log.
  bool LogReadFailed() const;
  void Scrub();
  void ScrubSmallFiles() KIWI_EXCLUDES(summary_mu_);
  void ScrubCheckpoint(bool paced);
  // If `status` is kCorruption, sets *damaged, and logs the damage once.
  void Report(const Status& status, bool* damaged);
  Status Heal();
  void OnHealFailed(const Status& status);

  const ScrubOptions options_;
  const Parts parts_;
  std::function<void()> restart_;

  Mutex summary_mu_;  // Held while the summary is written.
  LogSummary summary_ KIWI_GUARDED_BY(summary_mu_);

  // Only the scrubber's thread uses these fields.
  Time::time_point summary_time_;  // When summary_.durable last advanced.
  raft::LogIndex seen_durable_ = 0;
  uint64_t unpaced_bytes_ = 0;
  bool log_damaged_ = false;
  bool checkpoint_damaged_ = false;
  int failed_heals_ = 0;

  runtime::Service thread_{"kiwi-scrub"};  // Declared last, because it uses the other fields.
};

}  // namespace kiwi::datadir
