// Writes the RDB file of SAVE, BGSAVE and the option `save`.
//
// The file is only an export. Durability comes from the log and the checkpoints, and a node that
// has held data never loads the file, because it may be arbitrarily older than they are.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "config/option.h"

namespace kiwi::datadir {
class StateStore;
}
namespace kiwi::engine {
class Engine;
}

namespace kiwi::backup {

class FileLedger;

struct SaveOptions {
  std::string file_name = "dump.rdb";  // In the data directory.
  std::vector<std::string> points;     // Pairs of seconds and changes, in decimal.
  bool redis_dialect = false;          // See rdb::FileHeader.
  std::vector<std::string> on_sigint;
  std::vector<std::string> on_sigterm;
};

config::Rows SaveRows(SaveOptions& o);
// Checks the file name, and that Redis's persistence options promise nothing that Kiwi's own
// options rule out. `values` has an element for each of config::Options().
std::vector<config::Conflict> FindPersistenceConflicts(std::span<const config::Value> values);

// Runs one save at a time, on its own thread. Thread-safe.
class RdbSaver {
 public:
  struct Report {
    bool running = false;
    // The outcome of the last save that was not cancelled. A refused save counts as failed.
    Status last;
    // The Unix time at which the file was completed, even by an earlier process. 0 if the data
    // directory has no file of this cluster.
    int64_t saved_unix_s = 0;
  };

  // The arguments must outlive this object.
  RdbSaver(engine::Engine* engine, FileLedger* ledger, Clock* clock);

  // Call this before Start, and after each change. The file name must not change.
  void SetOptions(const SaveOptions& options) KIWI_EXCLUDES(mu_);
  // Reads the time of a file that an earlier process has saved. Start does this too, so call it
  // only if clients are served before Start. The Raft node must be open.
  void ReadSaveTime() KIWI_EXCLUDES(mu_);
  // Removes an unfinished file, and starts the thread. Call this after the Raft node has started.
  // `catch_up` blocks until the node has applied all acknowledged writes. `reserve_bytes` is the
  // size of the datadir::DiskReserve.
  Status Start(std::function<Status()> catch_up, uint64_t reserve_bytes) KIWI_EXCLUDES(mu_);

  // Blocks until a file with every write acknowledged before the call is durable. Errors:
  // kFailedPrecondition if this node's options rule out the file, kNoSpace, kAborted, and those of
  // `catch_up` and the disk. After an error, the previous file is intact. Checkpoints do not keep
  // to their rate limit meanwhile.
  Status Save() KIWI_EXCLUDES(mu_);
  // Like Save, but returns once the save is certain to begin. Returns kBusy only if another save is
  // running. Blocks only as `catch_up` does.
  Status SaveInBackground() KIWI_EXCLUDES(mu_);
  // Cancels the running save. Returns false if there is none.
  bool Cancel() KIWI_EXCLUDES(mu_);

  bool has_save_points() const KIWI_EXCLUDES(mu_);
  // Saves like Save if the options ask for that at this signal, but waits for at most `timeout_ms`.
  void SaveAtSignal(int signal, int64_t timeout_ms) KIWI_EXCLUDES(mu_);
  // Turns SaveAtSignal off. SHUTDOWN calls this, because it ends the process with a signal.
  void SkipSaveAtSignal() { skips_signal_ = true; }

  Report report() const KIWI_EXCLUDES(mu_);
  void AddStats(metrics::Report& out) const KIWI_EXCLUDES(mu_);

 private:
  // A position in the history of the keyspace. Keyspace::changes does not count what a checkpoint
  // or a snapshot brings, so the store tells whether one has been loaded.
  struct Version {
    uint64_t changes = 0;
    std::weak_ptr<datadir::StateStore> store;
  };

  std::string FilePath() const KIWI_REQUIRES(mu_);
  // Returns the reason if a save cannot succeed now.
  Status CheckPossible() const;
  Status CheckSpace() const;
  // Calls CheckPossible, and records a refusal as a failed save.
  Status Admit() KIWI_EXCLUDES(mu_);
  // Returns the number of a save that has not begun yet.
  uint64_t Request() KIWI_REQUIRES(mu_);
  bool running() const KIWI_REQUIRES(mu_) { return requested_ != ended_; }
  uint64_t UnsavedChanges() const KIWI_REQUIRES(mu_);
  bool SavePointIsDue() const KIWI_REQUIRES(mu_);
  void Tick() KIWI_EXCLUDES(mu_);
  // Writes the file, and returns its time in Unix seconds. Sets `version` to a version that the
  // file is not older than.
  Result<int64_t> WriteFile(bool redis_dialect, Version* version);

  engine::Engine& engine_;
  FileLedger& ledger_;
  Clock& clock_;
  // Start sets these three, and they are constant afterwards.
  std::string path_;
  std::function<Status()> catch_up_;
  uint64_t reserve_bytes_ = 0;
  std::atomic<bool> cancelled_{false};  // Changed under mu_.
  std::atomic<bool> skips_signal_{false};

  mutable Mutex mu_;
  CondVar save_ended_;
  SaveOptions options_ KIWI_GUARDED_BY(mu_);
  bool interrupted_ KIWI_GUARDED_BY(mu_) = false;
  // Saves are numbered from 1, and ended_ <= begun_ <= requested_.
  uint64_t requested_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t begun_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t ended_ KIWI_GUARDED_BY(mu_) = 0;
  Status ended_status_ KIWI_GUARDED_BY(mu_);
  Status last_ KIWI_GUARDED_BY(mu_);  // See Report::last.
  uint64_t saves_ KIWI_GUARDED_BY(mu_) = 0;
  Version saved_version_ KIWI_GUARDED_BY(mu_);
  int64_t saved_unix_s_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t saved_ns_ KIWI_GUARDED_BY(mu_) = 0;  // The last success, or else the start.
  int64_t begun_ns_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t retry_ns_ KIWI_GUARDED_BY(mu_) = 0;  // No save point is due before this time.
  int64_t duration_s_ KIWI_GUARDED_BY(mu_) = -1;

  runtime::Service thread_;  // Last, so that it stops first.
};

}  // namespace kiwi::backup
