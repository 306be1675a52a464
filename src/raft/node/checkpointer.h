// Keeps the log short: decides when a checkpoint of the state machine is due, and writes it on a
// thread of its own. Also knows whether the log has become too long.
//
// The applier calls Due and Begin between two entries. Begin freezes the state, and the thread then
// writes it while entries are applied. All other functions may be called by any thread. `mu_` is
// never held during I/O.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <thread>

#include "base/clock.h"
#include "base/may_block.h"
#include "base/mutex.h"
#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

class Checkpointer {
 public:
  // The applier counts here what it has applied since the last checkpoint began.
  struct Growth {
    uint64_t entries = 0;
    uint64_t bytes = 0;
  };
  struct Stats {
    uint64_t done = 0;  // successful or not
    bool running = false;
    bool ok = true;  // the last one
    int64_t last_unix_ms = 0;
  };

  // All must outlive it.
  Checkpointer(const NodeOptions& options, StateMachine* machine, Clock* clock)
      : options_(options), machine_(machine), clock_(clock) {}
  ~Checkpointer() { Stop(); }

  // Called on its thread: written(meta), once a checkpoint is on the disk; an error means that it
  // does not count. Called on any thread: look(), which must soon make a thread apply, and so call
  // Due.
  Status Start(std::function<Status(const SnapshotMeta&)> written, std::function<void()> look);
  // Gives up the running checkpoint.
  void Stop() KIWI_EXCLUDES(mu_);

  // --- the applier ---
  bool Due(const Growth& growth, LogIndex applied) KIWI_EXCLUDES(mu_);
  // Call if Due. Returns false if the thread may not block and would have had to; nothing was begun
  // then.
  bool Begin(const SnapshotMeta& meta, MayBlock may_block) KIWI_EXCLUDES(mu_);

  // --- any thread ---
  // Makes a checkpoint due. Returns the number of the first one that begins after this call.
  uint64_t Request() KIWI_EXCLUDES(mu_);
  // Requests another checkpoint if the last one failed and has rested. Nothing else would shorten a
  // full log.
  void RetryFailed() KIWI_EXCLUDES(mu_);
  // Returns the result of the checkpoint with this number, or waits for a while and returns nothing.
  // kAborted: it stops, or `given_up` is set.
  std::optional<Status> Await(uint64_t number, const std::atomic<bool>& given_up)
      KIWI_EXCLUDES(mu_);
  Stats stats() const KIWI_EXCLUDES(mu_);

  // Call whenever the log has changed its size.
  void NoteLogSize(uint64_t bytes) {
    log_full_.store(bytes > log_bytes_max());
    log_quarters_.store(bytes / (log_bytes_max() / 4 + 1));
  }
  // The log must not grow until a checkpoint has shortened it.
  bool log_full() const { return log_full_.load(); }
  // The log is about to be full: bulk proposals wait for a checkpoint, so that others need not.
  bool log_crowded() const { return log_quarters_.load() >= 3; }
  uint64_t log_bytes_max() const { return log_bytes_max_.load(); }
  // The last checkpoint failed, so the log does not shrink.
  bool failed() const { return failed_.load(); }

 private:
  void Thread();
  void Done(LogIndex index, const Status& status, int64_t duration_ns) KIWI_EXCLUDES(mu_);
  bool LogHasGrown(const Growth& growth) KIWI_REQUIRES(mu_);
  void Count() KIWI_REQUIRES(mu_);

  const NodeOptions& options_;
  StateMachine* const machine_;
  Clock* const clock_;
  std::function<Status(const SnapshotMeta&)> written_;
  std::function<void()> look_;
  std::atomic<uint64_t> log_bytes_max_{options_.log_max_bytes};  // more for a large state
  std::atomic<bool> log_full_{false};
  std::atomic<uint64_t> log_quarters_{0};  // of log_bytes_max_
  std::atomic<bool> failed_{false};
  std::atomic<bool> stopping_{false};

  mutable Mutex mu_;
  CondVar changed_;
  bool requested_ KIWI_GUARDED_BY(mu_) = false;
  std::optional<SnapshotMeta> frozen_ KIWI_GUARDED_BY(mu_);  // begun, waits for the thread
  uint64_t begun_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t done_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t due_bytes_ KIWI_GUARDED_BY(mu_) = 0;  // by the state's size of late
  // Results of the last one, and where the last successful one ends.
  Status status_ KIWI_GUARDED_BY(mu_);
  LogIndex index_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t unix_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t retry_ns_ KIWI_GUARDED_BY(mu_) = 0;  // the last one failed; 0: it did not

  std::thread thread_;
};

}  // namespace kiwi::raft
