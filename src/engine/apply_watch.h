// Detects a record that crashes, hangs or exhausts memory while the applier runs it. It then writes
// a mark, which names the record, to a file in the data directory, and restarts the process
// (raft/node/poison_tracker.h).
//
// The applier publishes its position with a few plain stores per record. If the applying thread
// crashes, a signal handler reads the position and writes the mark. A watchdog thread samples the
// position, and ends a record that overruns its time or memory by sending a signal to the applying
// thread. In both cases the record cannot finish after the mark is written, so the mark proves that
// this run has not finished it.
//
// A kill runs no handler, and a shutdown may not wait for the record. So the watchdog also has a
// slow or growing record marked in advance, by the same signal. That mark is proof too, because
// EndRecord withdraws it durably before any client can see the result.
//
// If the process ended while it replayed its log at startup, the next start traces the replay: it
// marks every record before applying it. Withdrawing all those marks would take too long, so they
// add no proof.
#pragma once

#include <sys/types.h>

#include <atomic>
#include <csignal>
#include <cstdint>
#include <ctime>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "datadir/apply_mark.h"
#include "raft/node/poison_tracker.h"

namespace kiwi::engine {

class ApplyWatch {
 public:
  // Node state that the watchdog samples.
  struct Probe {
    raft::LogIndex applied = 0;
    // CPU time limit; a record that stays within its budget needs less.
    int64_t processor_ms_max = 0;
    int64_t growth_bytes = 0;        // The growth that the budget of a record allows.
    uint64_t data_bytes = 0;         // The memory of the keyspace.
    bool writes_checkpoint = false;  // A checkpoint is running, so a record may wait for disk.
  };

  ApplyWatch() = default;
  // Stores how far this run has got, so no thread may be applying.
  ~ApplyWatch();
  ApplyWatch(const ApplyWatch&) = delete;
  ApplyWatch& operator=(const ApplyWatch&) = delete;

  // Reads the mark file in `dir`, and returns the mark that the previous run left there. If Open is
  // never called, the watch logs failures but stores no marks.
  raft::ApplyMark Open(const std::string& dir, uint64_t disk_id, raft::LogIndex last_index);
  // Starts the watchdog, and installs the process's signal handlers. Call this at most once, before
  // the first entry. `restart_args` is the argv for the restart after a failure.
  void Start(std::function<Probe()> probe = nullptr, std::vector<std::string> restart_args = {});
  // Call this at shutdown. A later crash then exits the process instead of restarting it, and an
  // exit in the middle of a record does not count as a kill. Any thread may call this.
  void CancelRestart() { restarts_ = false; }
  // Stops the watchdog. `probe` is not called afterwards.
  void Stop() { thread_.Stop(); }

  // --- for the applying thread; `name` must live as long as the process ---
  // See StateMachine::StoreMark.
  Status Store(const raft::MarkRule& rule) KIWI_EXCLUDES(file_mu_);
  // Returns true if a record of this entry will wait for the disk, however quick it is.
  bool WillSync(const raft::Entry& entry) const { return entry.index >= bound_index_; }
  void BeginEntry(const raft::Entry& entry);
  void BeginRecord(uint64_t record, const char* name) {
    record_.store(record, std::memory_order_relaxed);
    if (tracing_) [[unlikely]]
      Trace(name);
    name_.store(name, std::memory_order_release);
    thread_.NoteActivity();
  }
  // Call this before the record's locks are released. After a slow record, and once after each
  // start, it waits for the disk.
  void EndRecord() {
    name_.store(nullptr, std::memory_order_relaxed);
    std::atomic_signal_fence(std::memory_order_seq_cst);
    if (must_withdraw_.load(std::memory_order_relaxed)) [[unlikely]]
      Withdraw();
  }
  void EndEntry();

  // Suspends the ApplyWatch while the applying thread does work that is not part of the log record,
  // such as a read in a transaction, so that a crash there is not blamed on the record. Does
  // nothing on other threads.
  class Suspension {
   public:
    Suspension();
    ~Suspension();
    Suspension(const Suspension&) = delete;
    Suspension& operator=(const Suspension&) = delete;

   private:
    const char* const name_;
  };

  struct Stall {
    std::string command;  // "position=INDEX:RECORD command=NAME"
    int64_t ms = 0;
  };
  // Returns the current command if it has been running for a second or more. Any thread may call
  // this.
  std::optional<Stall> stall() const KIWI_EXCLUDES(mu_);

 private:
  struct Sample {
    raft::RecordPosition position;
    raft::Term term = 0;
    const char* name = nullptr;  // Null between records.
    bool operator==(const Sample&) const = default;
  };

  // The watchdog's finding about a record.
  enum class Verdict : uint8_t { kSlow, kHung, kOutOfMemory };

  static void OnSignal(int number, siginfo_t* info, void* context);
  // Writes a mark saying that the record has certainly failed, and restarts the process. If Fail
  // returns, the process must exit. file_mu_ stays locked, so that nothing overwrites the mark.
  void Fail(const Sample& sample) KIWI_NO_THREAD_SAFETY_ANALYSIS;
  // Writes the mark for a process that is killed or stopped in the record. A signal handler may
  // call this.
  void MarkInAdvance(const Sample& sample) KIWI_EXCLUDES(file_mu_);
  void Trace(const char* name) KIWI_EXCLUDES(file_mu_);
  // Replaces a mark that denies that the current record has finished.
  void Withdraw() KIWI_EXCLUDES(file_mu_);
  Sample TakeSample() const;
  void Run();
  // Watches a slow record until it ends.
  void Follow(const Sample& sample) KIWI_EXCLUDES(mu_, file_mu_);
  // Returns how many times the usual limits the record may use.
  int64_t Patience(const Sample& sample) const;
  // Returns true if the record, which has grown the process by `grown_bytes` to `private_bytes`,
  // must be ended.
  bool OverrunsMemory(const Sample& sample, const Probe& probe, uint64_t private_bytes,
                      uint64_t grown_bytes) const KIWI_EXCLUDES(file_mu_);
  // Makes the applying thread act on the verdict, if it is still in the record.
  void Signal(const Sample& sample, Verdict verdict);
  void SetStall(std::optional<Stall> stall) KIWI_EXCLUDES(mu_);
  // Stores rule_.idle durably, or else removes the mark file unless it holds a promise.
  Status StoreIdle() KIWI_REQUIRES(file_mu_);
  Status OpenAndSync() KIWI_REQUIRES(file_mu_);
  // Writes the mark file without syncing it. Returns false on failure. A signal handler may call
  // this.
  bool Write(const raft::ApplyMark& mark, std::string_view command) const KIWI_REQUIRES(file_mu_);

  // Constant after Open and Start.
  std::string dir_;
  uint64_t disk_id_ = 0;
  raft::LogIndex replay_end_ = 0;
  raft::LogIndex trace_end_ = 0;  // Records up to this index are marked before they are applied.
  datadir::StoredMark last_run_;
  std::function<Probe()> probe_;
  std::vector<std::string> restart_args_;
  std::vector<char*> restart_argv_;
  runtime::Service thread_{"kiwi-watch"};
  std::atomic<bool> restarts_{false};

  // Written by the applying thread.
  bool tracing_ = false;
  raft::LogIndex bound_index_ = raft::kNoBound.index;  // A copy of rule_.idle.bound.index.
  std::atomic<bool> must_withdraw_{false};
  // For the record in which the last run ended: the memory that its entry may need regardless of
  // the data, and the size of the process when the record began.
  std::atomic<uint64_t> retry_entry_bytes_{0};
  std::atomic<uint64_t> retry_private_bytes_{0};
  std::atomic<raft::LogIndex> index_{0};
  std::atomic<raft::Term> term_{0};
  std::atomic<uint64_t> record_{0};
  std::atomic<const char*> name_{nullptr};
  std::atomic<pid_t> thread_id_{0};
  std::atomic<clockid_t> thread_clock_{0};

  // The applying thread never holds this lock while it runs a record, so its signal handler can
  // take the lock without deadlocking.
  mutable Mutex file_mu_;
  int fd_ KIWI_GUARDED_BY(file_mu_) = -1;
  raft::MarkRule rule_ KIWI_GUARDED_BY(file_mu_);
  bool replaying_ KIWI_GUARDED_BY(file_mu_) = true;
  // While set, the watchdog keeps trying to create the mark file.
  std::atomic<bool> file_missing_{false};
  // The watchdog's latest verdict, and the record to which it applies.
  std::atomic<Verdict> verdict_{Verdict::kSlow};
  std::atomic<raft::LogIndex> judged_index_{0};
  std::atomic<uint64_t> judged_record_{0};

  mutable Mutex mu_;
  std::optional<Stall> stall_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::engine
