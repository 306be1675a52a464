// Backups that clients fetch over their connections, piece by piece (RAFT.FETCH_BACKUP).
#pragma once

#include <cstdint>
#include <map>
#include <memory>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/persistence_view.h"
#include "keyspace/reaper.h"
#include "raft/node/state_machine.h"
#include "request/engine.h"

namespace kiwi::server {

// Thread-safe.
class BackupFetches {
 public:
  static constexpr size_t kFetchesMax = 8;
  static constexpr int64_t kIdleMs = 60'000;

  // Both outlive it.
  BackupFetches(request::Engine* engine, Clock* clock) : engine_(engine), clock_(clock) {}

  // The piece at this position of the client's backup. 0 begins one, which holds at least what was
  // applied before the call; an empty piece ends it. kInvalidArgument: the client fetches none, or
  // there is no piece at this position. kBusy: too many clients fetch one.
  Result<commands::BackupPiece> Read(uint64_t client_id, uint64_t position) KIWI_EXCLUDES(mu_);
  // The client's connection is closed.
  void Drop(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // A backup keeps the disk space of its moment: one whose client has stopped asking is given up.
  void DropIdle() KIWI_EXCLUDES(mu_);

 private:
  struct Fetch {
    // Used by the client's requests, one at a time. Null until its checkpoint is written.
    std::shared_ptr<raft::SnapshotReader> reader;
    int64_t used_ns = 0;
  };

  Status Begin(uint64_t client_id) KIWI_EXCLUDES(mu_);
  Result<std::unique_ptr<raft::SnapshotReader>> Open();

  request::Engine* const engine_;
  Clock* const clock_;
  Mutex mu_;
  std::map<uint64_t, Fetch> fetches_ KIWI_GUARDED_BY(mu_);  // by client
  keyspace::Reaper reaper_;  // closing one may have to wait for the disk
};

}  // namespace kiwi::server
