// The indexer's thread turns queued keys into segments, and builds new indexes by a scan. In each
// round it serves every index with bounded batches. It locks one stripe at a time. Builds that are
// at the same position share their scan, as all do after a start.
//
// The indexer knows no clock. It indexes stored keys and fields even if they have expired, together
// with their expiry time, and queries mask them.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <string_view>

#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "keyspace/keyspace.h"
#include "search/node/catalog.h"
#include "search/node/index.h"
#include "search/node/memory_guard.h"
#include "search/node/merger.h"

namespace kiwi::search {

// The public methods are thread-safe, except where noted.
class Indexer {
 public:
  // The arguments must outlive this object.
  Indexer(keyspace::Keyspace* keyspace, Catalog* catalog, Merger* merger,
          runtime::Runtime* runtime);

  // Call this when the catalog has changed, or an index has restarted.
  void Wake();
  bool started() const { return thread_.started(); }

  // Returns true if new writes to covered keys should wait before they enter the log.
  bool DelaysWriters() const;
  void CountWait(runtime::Duration time) { waited_ns_ += static_cast<uint64_t>(time.count()); }

  // --- for the applier (see keyspace::DocumentListener) ---
  void Queue(uint16_t slot, std::string_view key);
  bool FallsBehind() const;
  // Waits until the indexer has finished twice as many keys as the last record has queued, so that
  // the backlog shrinks while a record that queues nothing does not wait.
  void GiveWay() KIWI_EXCLUDES(mu_);

  uint64_t indexed() const { return indexed_; }  // Documents, since the start.
  uint64_t scanned() const { return scanned_; }  // Keys, by all builds.
  uint64_t failures() const { return failures_; }
  uint64_t waited_ns() const { return waited_ns_; }  // The applier's time in GiveWay.

 private:
  struct Batch;
  using Batches = std::map<Index*, Batch>;

  // Returns true if the queued documents are too many or too large for queries.
  bool IsCrowded() const;
  // Returns the pause until the next round.
  runtime::Duration Round() KIWI_EXCLUDES(mu_);
  // Indexes as many of the batch's queued keys as fit into it.
  void IndexChanged(Batch& batch) KIWI_EXCLUDES(mu_);
  // Fetches the cold documents of one batch from `at` on, and returns the position after them.
  ScanPosition FetchForScan(ScanPosition at, const Batches& batches, size_t steps_max,
                            size_t bytes_max);
  // Continues the builds that have come to `at`.
  void Scan(ScanPosition at, Batches& batches) KIWI_EXCLUDES(mu_);
  // Adds the batch's documents to its index, or queues their keys if memory is short.
  void Publish(Batch& batch) KIWI_EXCLUDES(mu_);

  keyspace::Keyspace& keyspace_;
  Catalog& catalog_;
  Merger& merger_;
  std::atomic<uint64_t> indexed_{0};
  std::atomic<uint64_t> scanned_{0};
  std::atomic<uint64_t> failures_{0};
  std::atomic<uint64_t> waited_ns_{0};
  std::atomic<uint64_t> bytes_per_key_{0};  // In the last batch of queued keys.
  std::atomic<int64_t> progress_ns_{0};     // When the last round or the backlog began.

  // Only the applier uses these.
  uint64_t seen_queued_ = 0;              // Backlog::queued at the last GiveWay.
  uint64_t stuck_finished_ = UINT64_MAX;  // Backlog::finished when a wait last timed out.
  // Only the thread uses these.
  int64_t next_round_ns_ = 0;
  MemoryGuard guard_;

  Mutex mu_;
  CondVar advanced_;
  runtime::Service thread_;  // Declared last, because it uses the other fields.
};

}  // namespace kiwi::search
